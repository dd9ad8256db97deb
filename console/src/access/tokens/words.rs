//! The texts about API tokens.

crate::words::words! {
    title() "API tokens" "Jetons d’API" "API-Token" "Tokens de API";
    introduction()
        "A token lets a program use the API without a password. The program sends this header:"
        "Un jeton permet à un programme d’utiliser l’API sans mot de passe. Le programme envoie \
         cet en-tête :"
        "Mit einem Token kann ein Programm die API ohne Passwort nutzen. Das Programm sendet \
         diesen Header:"
        "Un token permite que un programa use la API sin contraseña. El programa envía esta \
         cabecera:";
    none_yet()
        "There are no tokens." "Il n’y a aucun jeton." "Es gibt keine Token." "No hay tokens.";
    name() "Token name" "Nom du jeton" "Name des Tokens" "Nombre del token";
    created() "Created" "Création" "Erstellt" "Creación";
    expires() "Expires" "Expiration" "Läuft ab" "Caducidad";
    never() "never" "jamais" "nie" "nunca";
    expired(date)
        "expired on {date}" "expiré le {date}" "abgelaufen am {date}" "caducó el {date}";
    days()
        "Lifetime in days (empty: unlimited)" "Durée de validité en jours (vide : illimitée)"
        "Gültigkeit in Tagen (leer: unbegrenzt)" "Validez en días (vacío: ilimitada)";
    add() "Create a token" "Créer un jeton" "Token erstellen" "Crear un token";
    shown_once()
        "Copy the token now, because Havre cannot show it again."
        "Copiez le jeton maintenant, car Havre ne pourra plus l’afficher."
        "Kopieren Sie das Token jetzt, denn Havre kann es nicht erneut anzeigen."
        "Copie el token ahora, porque Havre no podrá volver a mostrarlo.";
    revoke(name) "Revoke {name}" "Révoquer {name}" "{name} widerrufen" "Revocar {name}";
    revocation_means()
        "Programs that use this token lose their access immediately."
        "Les programmes qui utilisent ce jeton perdent immédiatement leur accès."
        "Programme, die dieses Token verwenden, verlieren sofort ihren Zugriff."
        "Los programas que usan este token pierden el acceso de inmediato.";
    bad_name(most)
        "A token name can have up to {most} letters, digits, dots, hyphens or underscores. It must \
         begin with a letter or digit."
        "Un nom de jeton peut comporter jusqu’à {most} lettres, chiffres, points, tirets ou tirets \
         bas. Il doit commencer par une lettre ou un chiffre."
        "Der Name eines Tokens darf bis zu {most} Buchstaben, Ziffern, Punkte, Binde- oder \
         Unterstriche enthalten. Er muss mit einem Buchstaben oder einer Ziffer beginnen."
        "El nombre de un token puede tener hasta {most} letras, cifras, puntos, guiones o guiones \
         bajos. Debe empezar por una letra o una cifra.";
    bad_lifetime(most)
        "The lifetime must be above zero and at most {most} days. Omit it for a token that never \
         expires."
        "La durée de validité doit être supérieure à zéro et d’au plus {most} jours. Omettez-la \
         pour un jeton qui n’expire jamais."
        "Die Gültigkeit muss größer als null sein und darf höchstens {most} Tage betragen. Lassen \
         Sie sie weg, wenn das Token nie ablaufen soll."
        "La validez debe ser mayor que cero y de {most} días como máximo. Omítala para un token \
         que no caduque.";
    name_taken(name)
        "The token “{name}” already exists. Choose another name, or revoke that token first."
        "Le jeton « {name} » existe déjà. Choisissez un autre nom, ou révoquez d’abord ce jeton."
        "Das Token „{name}“ existiert bereits. Wählen Sie einen anderen Namen, oder widerrufen Sie \
         zuerst dieses Token."
        "Ya existe el token «{name}». Elija otro nombre o revoque antes ese token.";
    no_such_name(name)
        "There is no token “{name}”. `havre console token list` shows all tokens."
        "Le jeton « {name} » n’existe pas ; `havre console token list` les affiche tous."
        "Es gibt kein Token „{name}“. `havre console token list` zeigt alle Token."
        "No existe el token «{name}»; `havre console token list` los muestra todos.";
    too_many(most)
        "You can have at most {most} tokens. Revoke one first."
        "Le nombre de jetons est limité à {most}. Révoquez-en d’abord un."
        "Höchstens {most} Token sind möglich. Widerrufen Sie zuerst eines."
        "Puede haber {most} tokens como máximo. Revoque uno primero.";
    unknown()
        "The API token is unknown or has been revoked."
        "Le jeton d’API est inconnu ou a été révoqué."
        "Das API-Token ist unbekannt oder wurde widerrufen."
        "El token de API es desconocido o se ha revocado.";
    has_expired(name)
        "The API token “{name}” has expired. An administrator can create a new one."
        "Le jeton d’API « {name} » a expiré. Un administrateur peut en créer un nouveau."
        "Das API-Token „{name}“ ist abgelaufen. Ein Administrator kann ein neues erstellen."
        "El token de API «{name}» ha caducado. Un administrador puede crear uno nuevo.";
}
