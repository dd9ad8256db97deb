//! The texts for signing in, for the idle lock, and for refused requests.

use havre_runtime::system::host::{ROOT, ROOT_FIRST};

crate::words::words! {
    sign_in() "Sign in" "Se connecter" "Anmelden" "Iniciar sesión";
    sign_in_at(node)
        "Sign in to {node}" "Connexion à {node}" "An {node} anmelden" "Iniciar sesión en {node}";
    name() "User name" "Nom d’utilisateur" "Benutzername" "Nombre de usuario";
    password() "Password" "Mot de passe" "Passwort" "Contraseña";
    go_on() "Continue" "Continuer" "Weiter" "Continuar";
    no_accounts()
        "There are no accounts yet. Create the first one as {ROOT} on this server:"
        "Il n’y a pas encore de compte. Créez le premier en tant que {ROOT} sur ce serveur :"
        "Es gibt noch kein Konto. Legen Sie das erste als {ROOT} auf diesem Server an:"
        "Aún no hay ninguna cuenta. Cree la primera como {ROOT} en este servidor:";
    forgotten()
        "Forgot your password? An administrator can reset it, or {ROOT} can run this on the \
         server:"
        "Mot de passe oublié ? Un administrateur peut le réinitialiser, ou {ROOT} peut exécuter \
         ceci sur le serveur :"
        "Passwort vergessen? Ein Administrator kann es zurücksetzen, oder {ROOT} führt auf dem \
         Server Folgendes aus:"
        "¿Ha olvidado la contraseña? Un administrador puede restablecerla, o {ROOT} puede \
         ejecutar esto en el servidor:";
    not_allowed() "Access denied" "Accès refusé" "Zugriff verweigert" "Acceso denegado";
    use_https()
        "Put https:// in front of the address." "Ajoutez https:// devant l’adresse."
        "Setzen Sie https:// vor die Adresse." "Ponga https:// delante de la dirección.";
    other_host(url, node)
        "The console does not recognise this host name. Open {url}, or add the name as {ROOT}: \
         havre console address {node} URL"
        "La console ne reconnaît pas ce nom d’hôte. Ouvrez {url}, ou ajoutez le nom en tant que \
         {ROOT} : havre console address {node} URL"
        "Die Konsole kennt diesen Hostnamen nicht. Öffnen Sie {url} oder tragen Sie den Namen als \
         {ROOT} ein: havre console address {node} URL"
        "La consola no reconoce este nombre de host. Abra {url} o añada el nombre como {ROOT}: \
         havre console address {node} URL";
    bad_name(most)
        "A user name can have up to {most} letters, digits, dots, hyphens or underscores. It must \
         begin with a letter or digit and cannot be “root”."
        "Un nom d’utilisateur peut comporter jusqu’à {most} lettres, chiffres, points, tirets ou \
         tirets bas. Il doit commencer par une lettre ou un chiffre et ne peut pas être « root »."
        "Ein Benutzername darf bis zu {most} Buchstaben, Ziffern, Punkte, Binde- oder \
         Unterstriche enthalten. Er muss mit einem Buchstaben oder einer Ziffer beginnen und darf \
         nicht „root“ lauten."
        "Un nombre de usuario puede tener hasta {most} letras, cifras, puntos, guiones o guiones \
         bajos. Debe empezar por una letra o una cifra y no puede ser «root».";
    bad_password(least, most)
        "The password must have {least} to {most} characters and differ from the user name."
        "Le mot de passe doit comporter de {least} à {most} caractères et être différent du nom \
         d’utilisateur."
        "Das Passwort muss {least} bis {most} Zeichen lang sein und sich vom Benutzernamen \
         unterscheiden."
        "La contraseña debe tener entre {least} y {most} caracteres y ser distinta del nombre de \
         usuario.";
    name_taken(name)
        "The account “{name}” already exists. Choose another name."
        "Le compte « {name} » existe déjà. Choisissez un autre nom."
        "Das Konto „{name}“ existiert bereits. Wählen Sie einen anderen Namen."
        "Ya existe la cuenta «{name}». Elija otro nombre.";
    no_account(name)
        "There is no account “{name}”." "Le compte « {name} » n’existe pas."
        "Es gibt kein Konto „{name}“." "No existe la cuenta «{name}».";
    last_admin()
        "This is the last admin account. Give another account the admin role first."
        "Il s’agit du dernier compte admin. Attribuez d’abord ce rôle à un autre compte."
        "Dies ist das letzte Admin-Konto. Weisen Sie die Rolle admin zuerst einem anderen Konto \
         zu."
        "Es la última cuenta admin. Asigne antes ese rol a otra cuenta.";
    no_node(name)
        "There is no server “{name}” in cluster.xml."
        "Le serveur « {name} » ne figure pas dans cluster.xml."
        "In cluster.xml gibt es keinen Server „{name}“."
        "El servidor «{name}» no figura en cluster.xml.";
    bad_address()
        "Enter the address as https://NAME:PORT, without a path."
        "Saisissez l’adresse sous la forme https://NOM:PORT, sans chemin."
        "Geben Sie die Adresse als https://NAME:PORT ein, ohne Pfad."
        "Escriba la dirección como https://NOMBRE:PUERTO, sin ruta.";
    bad_times()
        "The time before a session locks must be at least 1 s, and the time before it ends at \
         least 5 s."
        "Le délai de verrouillage d’une session doit être d’au moins 1 s, et son délai \
         d’expiration d’au moins 5 s."
        "Die Zeit bis zur Sperre einer Sitzung muss mindestens 1 s betragen, die Zeit bis zu \
         ihrem Ablauf mindestens 5 s."
        "El tiempo de bloqueo de una sesión debe ser de al menos 1 s, y el de caducidad, de al \
         menos 5 s.";
    wrong_password()
        "Incorrect user name or password." "Nom d’utilisateur ou mot de passe incorrect."
        "Benutzername oder Passwort ist falsch." "Nombre de usuario o contraseña incorrectos.";
    too_many_attempts()
        "Too many sign-in attempts from your address. Try again in a minute."
        "Trop de tentatives de connexion depuis votre adresse. Réessayez dans une minute."
        "Zu viele Anmeldeversuche von Ihrer Adresse. Versuchen Sie es in einer Minute erneut."
        "Demasiados intentos de inicio de sesión desde su dirección. Vuelva a intentarlo en un \
         minuto.";
    no_session()
        "Nothing was done, because your session has ended. Sign in again."
        "Action non effectuée : votre session a pris fin. Reconnectez-vous."
        "Die Aktion wurde nicht ausgeführt, weil Ihre Sitzung beendet ist. Melden Sie sich erneut \
         an."
        "No se ha realizado la acción porque su sesión ha finalizado. Vuelva a iniciar sesión.";
    locked()
        "Nothing was done, because your session was locked. Unlock it and try again."
        "Action non effectuée : votre session était verrouillée. Déverrouillez-la, puis réessayez."
        "Die Aktion wurde nicht ausgeführt, weil Ihre Sitzung gesperrt war. Entsperren Sie sie \
         und versuchen Sie es erneut."
        "No se ha realizado la acción porque su sesión estaba bloqueada. Desbloquéela y vuelva a \
         intentarlo.";
    needs_role(role)
        "This requires the role “{role}”. An administrator can assign it to you."
        "Cette action nécessite le rôle « {role} ». Un administrateur peut vous l’attribuer."
        "Dafür ist die Rolle „{role}“ erforderlich. Ein Administrator kann sie Ihnen zuweisen."
        "Esta acción requiere el rol «{role}». Un administrador puede asignárselo.";
    other_origin()
        "Nothing was done, because the request came from another site. Repeat the action in the \
         console itself. If the console is behind a proxy, set its URL with havre console address."
        "Action non effectuée : la requête provenait d’un autre site. Recommencez depuis la \
         console. Si elle est derrière un proxy, indiquez son URL avec havre console address."
        "Die Aktion wurde nicht ausgeführt, weil die Anfrage von einer fremden Website kam. \
         Wiederholen Sie sie direkt in der Konsole. Liegt die Konsole hinter einem Proxy, legen \
         Sie ihre URL mit havre console address fest."
        "No se ha realizado la acción porque la petición procedía de otro sitio. Repítala desde \
         la propia consola. Si está detrás de un proxy, indique su URL con havre console address.";
    too_large(mib)
        "The request is too large. A package may have up to {mib} MiB here. For a larger package, \
         run havre setup --package FILE on the server."
        "La requête est trop volumineuse. Un paquet peut faire jusqu’à {mib} Mio ici. Pour un \
         paquet plus gros, exécutez havre setup --package FILE sur le serveur."
        "Die Anfrage ist zu groß. Ein Paket darf hier bis zu {mib} MiB haben. Führen Sie für ein \
         größeres Paket havre setup --package FILE auf dem Server aus."
        "La petición es demasiado grande. Aquí un paquete puede ocupar hasta {mib} MiB. Para uno \
         mayor, ejecute havre setup --package FILE en el servidor.";
    wrong_token()
        "Nothing was done, because the page was out of date. Try again, or reload the page."
        "Action non effectuée : la page n’était plus à jour. Réessayez, ou rechargez la page."
        "Die Aktion wurde nicht ausgeführt, weil die Seite veraltet war. Versuchen Sie es erneut \
         oder laden Sie die Seite neu."
        "No se ha realizado la acción porque la página estaba desactualizada. Vuelva a intentarlo \
         o recargue la página.";
    repeated()
        "This request arrived twice, and the duplicate was ignored. Check the result of the first \
         one."
        "Cette requête a été reçue deux fois ; le doublon a été ignoré. Vérifiez le résultat de \
         la première."
        "Diese Anfrage kam zweimal an; das Duplikat wurde ignoriert. Prüfen Sie das Ergebnis der \
         ersten."
        "Esta petición se ha recibido dos veces y se ha ignorado el duplicado. Compruebe el \
         resultado de la primera.";
    bad_certificate(error)
        "The certificate cannot be used ({error}). It must be valid now, for a server, and in PEM \
         format. The private key must match the certificate, be unencrypted, and be RSA 2048 to \
         4096, P-256, P-384 or Ed25519."
        "Le certificat est inutilisable ({error}). Il doit être valide maintenant, pour un \
         serveur, et au format PEM. La clé privée doit correspondre au certificat, ne pas être \
         chiffrée, et être de type RSA 2048 à 4096, P-256, P-384 ou Ed25519."
        "Das Zertifikat kann nicht verwendet werden ({error}). Es muss jetzt und für einen Server \
         gültig sein und im PEM-Format vorliegen. Der private Schlüssel muss zum Zertifikat \
         passen, unverschlüsselt und vom Typ RSA 2048 bis 4096, P-256, P-384 oder Ed25519 sein."
        "No se puede usar el certificado ({error}). Debe ser válido ahora, para un servidor, y \
         estar en formato PEM. La clave privada debe corresponder al certificado, no estar \
         cifrada y ser RSA de 2048 a 4096, P-256, P-384 o Ed25519.";
    failed(error)
        "Nothing was changed: {error}" "Rien n’a été modifié : {error}"
        "Nichts wurde geändert: {error}" "No se ha cambiado nada: {error}";
    unreached(node)
        "{node} is not responding. It will receive the changes when it is back online or has been \
         upgraded."
        "{node} est injoignable. Il recevra les modifications à son retour ou après sa mise à \
         niveau."
        "{node} antwortet nicht. Der Server erhält die Änderungen, sobald er wieder erreichbar \
         oder aktualisiert ist."
        "{node} no responde. Recibirá los cambios cuando vuelva a estar disponible o se actualice.";
    uncovered(host)
        "The console’s CA is not valid for {host}. {ROOT_FIRST} can create a new CA that covers \
         it:"
        "L’AC de la console n’est pas valable pour {host}. {ROOT_FIRST} peut en créer une \
         nouvelle qui couvre cet hôte :"
        "Die CA der Konsole gilt nicht für {host}. {ROOT_FIRST} kann eine neue CA erzeugen, die \
         diesen Host abdeckt:"
        "La CA de la consola no es válida para {host}. {ROOT_FIRST} puede crear una nueva que \
         incluya ese host:";
}
