//! The texts of the preflight's findings. Each is shown after the names of the servers concerned.

crate::words::words! {
    syntax_error(path, line, message)
        "The script {path} has a syntax error in line {line}: {message}"
        "Le script {path} contient une erreur de syntaxe à la ligne {line} : {message}"
        "Das Skript {path} hat in Zeile {line} einen Syntaxfehler: {message}"
        "El script {path} tiene un error de sintaxis en la línea {line}: {message}";
    no_interpreter(path, interpreter)
        "The script {path} needs {interpreter}, which is not installed. Install it, or correct the \
         script’s first line."
        "Le script {path} nécessite {interpreter}, qui n’est pas installé. Installez-le ou \
         corrigez la première ligne du script."
        "Das Skript {path} benötigt {interpreter}, das nicht installiert ist. Installieren Sie es \
         oder korrigieren Sie die erste Zeile des Skripts."
        "El script {path} necesita {interpreter}, que no está instalado. Instálelo o corrija la \
         primera línea del script.";
    no_checker(name)
        "A checker would run the script {name}, which the module does not have. Create the script \
         first, or correct its name."
        "Un contrôle exécuterait le script {name}, absent du module. Créez d’abord ce script ou \
         corrigez son nom."
        "Eine Prüfung würde das Skript {name} ausführen, das im Modul fehlt. Erstellen Sie zuerst \
         das Skript oder korrigieren Sie den Namen."
        "Una comprobación ejecutaría el script {name}, que el módulo no contiene. Cree primero el \
         script o corrija su nombre.";
    module_refuses(failure)
        "The module’s own check refuses these settings: {failure}"
        "Le contrôle propre au module refuse ces réglages : {failure}"
        "Die moduleigene Prüfung lehnt diese Einstellungen ab: {failure}"
        "La comprobación propia del módulo rechaza estos ajustes: {failure}";
    not_same(what, here, there, other)
        "The value of “{what}” is “{here}” here, but “{there}” on {other}. Make it the same on all \
         servers."
        "La valeur de « {what} » est « {here} » ici, mais « {there} » sur {other}. Elle doit être \
         identique sur tous les serveurs."
        "Der Wert von „{what}“ ist hier „{here}“, auf {other} aber „{there}“. Gleichen Sie ihn auf \
         allen Servern an."
        "El valor de «{what}» es «{here}» aquí, pero «{there}» en {other}. Iguálelo en todos los \
         servidores.";
    other_process(name, actual)
        "The monitored process {name} is not running, and seems to be called {actual} here. If \
         Havre cannot find the process, it treats the application as failed. Monitor {actual} \
         instead."
        "Le processus surveillé {name} ne s’exécute pas et semble s’appeler {actual} ici. Si Havre \
         ne le trouve pas, il considère l’application comme en panne. Surveillez plutôt {actual}."
        "Der überwachte Prozess {name} läuft nicht und heißt hier offenbar {actual}. Findet Havre \
         den Prozess nicht, gilt die Anwendung als ausgefallen. Überwachen Sie stattdessen \
         {actual}."
        "El proceso supervisado {name} no se está ejecutando y aquí parece llamarse {actual}. Si \
         Havre no lo encuentra, considera que la aplicación ha fallado. Supervise {actual} en su \
         lugar.";
    no_process(name)
        "No process {name} is running, so Havre would treat the application as failed. Correct the \
         name, or start the process first."
        "Aucun processus {name} ne s’exécute : Havre considérerait l’application comme en panne. \
         Corrigez le nom ou démarrez d’abord le processus."
        "Es läuft kein Prozess {name}; für Havre wäre die Anwendung daher ausgefallen. Korrigieren \
         Sie den Namen oder starten Sie zuerst den Prozess."
        "No hay ningún proceso {name} en ejecución, por lo que Havre consideraría que la \
         aplicación ha fallado. Corrija el nombre o inicie primero el proceso.";
    no_program(name)
        "The monitored process {name} is not running, so its name could not be verified. Start the \
         application and check again, or correct the name."
        "Le processus surveillé {name} ne s’exécute pas ; son nom n’a donc pas pu être vérifié. \
         Démarrez l’application et vérifiez à nouveau, ou corrigez le nom."
        "Der überwachte Prozess {name} läuft nicht; sein Name ließ sich daher nicht prüfen. \
         Starten Sie die Anwendung und prüfen Sie erneut, oder korrigieren Sie den Namen."
        "El proceso supervisado {name} no se está ejecutando, por lo que no se ha podido verificar \
         su nombre. Inicie la aplicación y vuelva a comprobar, o corrija el nombre.";
    no_service(name)
        "The monitored service {name} is not installed. Install it, or correct its name."
        "Le service surveillé {name} n’est pas installé. Installez-le ou corrigez son nom."
        "Der überwachte Dienst {name} ist nicht installiert. Installieren Sie ihn oder korrigieren \
         Sie den Namen."
        "El servicio supervisado {name} no está instalado. Instálelo o corrija su nombre.";
    closed_port(name)
        "Nothing accepts connections at {name}, so Havre would treat the application as failed. \
         Correct the address or the port."
        "Rien n’accepte de connexion sur {name} : Havre considérerait l’application comme en \
         panne. Corrigez l’adresse ou le port."
        "Unter {name} werden keine Verbindungen angenommen; für Havre wäre die Anwendung daher \
         ausgefallen. Korrigieren Sie die Adresse oder den Port."
        "Nada acepta conexiones en {name}, por lo que Havre consideraría que la aplicación ha \
         fallado. Corrija la dirección o el puerto.";
    of_system(path)
        "{path} belongs to the operating system, and replicating it would break a server. Choose a \
         folder that only this application uses."
        "{path} appartient au système d’exploitation ; le répliquer endommagerait un serveur. \
         Choisissez un dossier propre à cette application."
        "{path} gehört zum Betriebssystem; die Replikation würde einen Server beschädigen. Wählen \
         Sie einen Ordner, den nur diese Anwendung verwendet."
        "{path} pertenece al sistema operativo y replicarla dañaría un servidor. Elija una carpeta \
         exclusiva de esta aplicación.";
    no_folder(path)
        "The folder {path} does not exist. Create it, or correct its name."
        "Le dossier {path} n’existe pas. Créez-le ou corrigez son nom."
        "Der Ordner {path} existiert nicht. Legen Sie ihn an oder korrigieren Sie den Namen."
        "La carpeta {path} no existe. Créela o corrija su nombre.";
    make_folder() "Create the folder" "Créer le dossier" "Ordner anlegen" "Crear la carpeta";
    no_room(path, amount)
        "The disk lacks {amount} for a copy of {path}. Free up space first."
        "Il manque {amount} sur le disque pour une copie de {path}. Libérez d’abord de l’espace."
        "Für eine Kopie von {path} fehlen {amount}. Geben Sie zuerst Speicherplatz frei."
        "Faltan {amount} en el disco para una copia de {path}. Libere espacio primero.";
    amount(more, files, bytes)
        "files: {more}{files}, {bytes}" "fichiers : {more}{files}, {bytes}"
        "Dateien: {more}{files}, {bytes}" "archivos: {more}{files}, {bytes}";
    is_replaced(path, replaced, primary, incoming, node)
        "The content of {path} ({replaced}) will be replaced by that of {primary} ({incoming}). \
         Files that differ are quarantined. To keep this content in use, switch over to {node} \
         before you add the folder."
        "Le contenu de {path} ({replaced}) sera remplacé par celui de {primary} ({incoming}). Les \
         fichiers divergents seront mis en quarantaine. Pour garder ce contenu en service, \
         basculez vers {node} avant d’ajouter le dossier."
        "Der Inhalt von {path} ({replaced}) wird durch den von {primary} ersetzt ({incoming}). \
         Abweichende Dateien kommen in Quarantäne. Soll dieser Inhalt in Gebrauch bleiben, \
         schalten Sie vor dem Hinzufügen auf {node} um."
        "El contenido de {path} ({replaced}) se sustituirá por el de {primary} ({incoming}). Los \
         archivos divergentes se pondrán en cuarentena. Para seguir usando este contenido, conmute \
         a {node} antes de añadir la carpeta.";
    will_pause()
        "Otherwise the resync pauses until you confirm it."
        "Sinon, la resynchronisation attendra votre confirmation."
        "Andernfalls wartet die Resynchronisierung auf Ihre Bestätigung."
        "De lo contrario, la resincronización esperará su confirmación.";
    address_taken(address)
        "{address} is already in use. Choose a free address."
        "{address} est déjà utilisée. Choisissez une adresse libre."
        "{address} wird bereits verwendet. Wählen Sie eine freie Adresse."
        "{address} ya está en uso. Elija una dirección libre.";
    address_outside(address)
        "{address} is not usable in any network of the server. Choose an address in its subnet."
        "{address} n’est utilisable dans aucun réseau du serveur. Choisissez une adresse de son \
         sous-réseau."
        "{address} ist in keinem Netzwerk des Servers nutzbar. Wählen Sie eine Adresse aus seinem \
         Subnetz."
        "{address} no se puede usar en ninguna red del servidor. Elija una dirección de su subred.";
}
