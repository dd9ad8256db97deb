//! The words of the sign-in, the lock and the refusals.

use havre_runtime::system::host::{ROOT, ROOT_FIRST};

crate::words::words! {
    sign_in() "Sign in" "Se connecter" "Anmelden" "Entrar";
    sign_in_at(node)
        "Sign in at {node}" "Connexion à {node}" "Anmelden bei {node}" "Entrar en {node}";
    name() "Name" "Nom" "Name" "Nombre";
    password() "Password" "Mot de passe" "Passwort" "Contraseña";
    go_on() "Go on" "Continuer" "Weiter" "Seguir";
    no_accounts()
        "There is no account yet. Make the first one as {ROOT} on this server:"
        "Il n’y a pas encore de compte. Créez le premier en tant que {ROOT} sur ce serveur :"
        "Es gibt noch kein Konto. Legen Sie das erste als {ROOT} auf diesem Server an:"
        "Aún no hay ninguna cuenta. Cree la primera como {ROOT} en este servidor:";
    forgotten()
        "Password forgotten? An admin can set a new one, and so can {ROOT} on this server:"
        "Mot de passe oublié ? Un admin peut en définir un autre, ou {ROOT} sur ce serveur :"
        "Passwort vergessen? Ein Admin kann ein neues setzen, ebenso {ROOT} auf diesem Server:"
        "¿Olvidó la contraseña? Un admin puede poner otra, y también {ROOT} en este servidor:";
    not_allowed() "Not allowed" "Non autorisé" "Nicht erlaubt" "No permitido";
    use_https()
        "Put https:// in front of the address." "Ajoutez https:// devant l’adresse."
        "Setzen Sie https:// vor die Adresse." "Ponga https:// delante de la dirección.";
    other_host(url, node)
        "The console does not know this name. Open {url}, or add the name as {ROOT}: havre console \
         address {node} URL"
        "La console ne connaît pas ce nom. Ouvrez {url}, ou ajoutez le nom en tant que {ROOT} : \
         havre console address {node} URL"
        "Die Konsole kennt diesen Namen nicht. Öffnen Sie {url}, oder tragen Sie ihn als {ROOT} \
         ein: havre console address {node} URL"
        "La consola no conoce este nombre. Abra {url}, o añada el nombre como {ROOT}: havre \
         console address {node} URL";
    bad_name(most)
        "A name has up to {most} letters, digits, dots, hyphens or underscores, begins with a \
         letter or digit, and is not “root”."
        "Un nom compte jusqu’à {most} lettres, chiffres, points, tirets ou tirets bas, commence \
         par une lettre ou un chiffre, et n’est pas « root »."
        "Ein Name hat bis zu {most} Buchstaben, Ziffern, Punkte, Binde- oder Unterstriche, \
         beginnt mit Buchstabe oder Ziffer und lautet nicht „root“."
        "Un nombre tiene hasta {most} letras, cifras, puntos, guiones o guiones bajos, empieza \
         por letra o cifra y no es «root».";
    bad_password(least, most)
        "A password has {least} to {most} characters and differs from the name."
        "Un mot de passe compte de {least} à {most} caractères et diffère du nom."
        "Ein Passwort hat {least} bis {most} Zeichen und unterscheidet sich vom Namen."
        "Una contraseña tiene de {least} a {most} caracteres y es distinta del nombre.";
    name_taken(name)
        "There is already an account “{name}”. Choose another name."
        "Le compte « {name} » existe déjà. Choisissez un autre nom."
        "Das Konto „{name}“ gibt es schon. Wählen Sie einen anderen Namen."
        "Ya existe la cuenta «{name}». Elija otro nombre.";
    no_account(name)
        "There is no account “{name}”." "Le compte « {name} » n’existe pas."
        "Es gibt kein Konto „{name}“." "No existe la cuenta «{name}».";
    last_admin()
        "This is the last admin. Make somebody else an admin first."
        "C’est le dernier admin. Donnez d’abord ce rôle à quelqu’un d’autre."
        "Das ist der letzte Admin. Machen Sie zuerst jemand anderen zum Admin."
        "Es el último admin. Dé antes ese rol a otra persona.";
    no_node(name)
        "cluster.xml names no server “{name}”."
        "cluster.xml ne nomme aucun serveur « {name} »."
        "cluster.xml nennt keinen Server „{name}“."
        "cluster.xml no nombra ningún servidor «{name}».";
    bad_address()
        "Write the address as https://NAME:PORT, with nothing after it."
        "Écrivez l’adresse sous la forme https://NOM:PORT, sans rien après."
        "Schreiben Sie die Adresse als https://NAME:PORT, ohne etwas dahinter."
        "Escriba la dirección como https://NOMBRE:PUERTO, sin nada detrás.";
    bad_times()
        "Sessions lock after 1 s at the earliest, and end after 5 s at the earliest."
        "Une session se verrouille au plus tôt après 1 s, et prend fin au plus tôt après 5 s."
        "Sitzungen werden frühestens nach 1 s gesperrt und enden frühestens nach 5 s."
        "Una sesión se bloquea como pronto tras 1 s y termina como pronto tras 5 s.";
    wrong_password()
        "Name or password is wrong." "Le nom ou le mot de passe est incorrect."
        "Name oder Passwort ist falsch." "El nombre o la contraseña no son correctos.";
    too_many_attempts()
        "Too many sign-ins from your address are waiting. Try again in a minute."
        "Trop de connexions depuis votre adresse sont en attente. Réessayez dans une minute."
        "Zu viele Anmeldungen von Ihrer Adresse warten. Versuchen Sie es in einer Minute wieder."
        "Hay demasiados intentos en espera desde su dirección. Repita dentro de un minuto.";
    no_session()
        "Nothing was done: you are no longer signed in. Sign in again."
        "Rien n’a été fait : votre session a pris fin. Reconnectez-vous."
        "Nichts wurde getan: Sie sind nicht mehr angemeldet. Melden Sie sich erneut an."
        "No se ha hecho nada: su sesión ha terminado. Vuelva a entrar.";
    locked()
        "Nothing was done: the buttons were locked. Once they are unlocked, try again."
        "Rien n’a été fait : les boutons étaient verrouillés. Réessayez après le déverrouillage."
        "Nichts wurde getan: die Schaltflächen waren gesperrt. Wiederholen Sie es nach dem \
         Entsperren."
        "No se ha hecho nada: los botones estaban bloqueados. Repita tras desbloquearlos.";
    needs_role(role)
        "This needs the role “{role}”. An admin can give it to you."
        "Il faut pour cela le rôle « {role} ». Un admin peut vous le donner."
        "Dazu ist die Rolle „{role}“ nötig. Ein Admin kann sie Ihnen geben."
        "Para esto hace falta el rol «{role}». Un admin puede dárselo.";
    other_origin()
        "Nothing was done: the order came from another site. Give it in the console itself."
        "Rien n’a été fait : l’ordre venait d’un autre site. Donnez-le dans la console même."
        "Nichts wurde getan: der Auftrag kam von einer fremden Seite. Geben Sie ihn in der Konsole."
        "No se ha hecho nada: la orden venía de otro sitio. Dela en la propia consola.";
    wrong_token()
        "Nothing was done: the page was out of date. Try again, or reload it."
        "Rien n’a été fait : la page n’était plus à jour. Réessayez, ou rechargez-la."
        "Nichts wurde getan: die Seite war veraltet. Wiederholen Sie es, oder laden Sie sie neu."
        "No se ha hecho nada: la página estaba desfasada. Repita, o vuelva a cargarla.";
    repeated()
        "This order arrived twice; only the first counts. Look at what it did."
        "Cet ordre est arrivé deux fois ; seul le premier compte. Vérifiez son effet."
        "Dieser Auftrag kam zweimal an; nur der erste zählt. Sehen Sie nach, was er bewirkt hat."
        "Esta orden llegó dos veces; solo cuenta la primera. Compruebe su efecto.";
    bad_certificate(error)
        "The certificate cannot be used ({error}). It must be valid and in PEM form; a key must \
         belong to it and not be encrypted."
        "Le certificat est inutilisable ({error}). Il doit être valide et au format PEM ; une \
         clé doit lui correspondre et ne pas être chiffrée."
        "Das Zertifikat ist unbrauchbar ({error}). Es muss gültig und im PEM-Format sein; ein \
         Schlüssel muss dazu passen und unverschlüsselt sein."
        "El certificado no sirve ({error}). Debe ser válido y estar en formato PEM; una clave \
         debe corresponderle y no estar cifrada.";
    failed(error)
        "Nothing was changed: {error}" "Rien n’a été modifié : {error}"
        "Nichts wurde geändert: {error}" "No se ha cambiado nada: {error}";
    unreached(node)
        "{node} does not answer: changes follow when it is back, or has been updated."
        "{node} ne répond pas : les modifications suivront à son retour ou après sa mise à \
         jour."
        "{node} antwortet nicht: Änderungen folgen, wenn er zurück oder aktualisiert ist."
        "{node} no responde: los cambios llegarán cuando vuelva o se haya actualizado.";
    uncovered(host)
        "The console’s authority may not vouch for {host}. {ROOT_FIRST} can make a new one \
         that may:"
        "L’autorité de la console ne peut pas garantir {host}. {ROOT_FIRST} peut en créer \
         une qui le peut :"
        "Die Zertifizierungsstelle der Konsole gilt nicht für {host}. {ROOT_FIRST} kann \
         eine neue anlegen:"
        "La autoridad de la consola no puede avalar {host}. {ROOT_FIRST} puede crear otra \
         que sí pueda:";
}
