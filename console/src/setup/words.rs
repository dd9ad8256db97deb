//! The texts of the set-up, from the choice of an application onwards.

use havre_runtime::system::host::{DAEMON_USER, either};

/// The tool in which users find the names of services.
const MANAGER: &str = either("systemd", "Get-Service");

crate::words::words! {
    title() "Set-up" "Configuration" "Einrichtung" "Configuración";
    step_application() "Application" "Application" "Anwendung" "Aplicación";
    step_check() "Check" "Vérification" "Prüfung" "Comprobación";
    step_data() "Data" "Données" "Daten" "Datos";
    step_protected() "Protected" "Protection" "Geschützt" "Protección";
    go_on() "Continue" "Continuer" "Weiter" "Continuar";
    back() "Back" "Retour" "Zurück" "Atrás";
    try_again() "Try again" "Réessayer" "Erneut versuchen" "Reintentar";
    begin_again() "Start over" "Recommencer" "Neu beginnen" "Empezar de nuevo";
    failed_on(node, error)
        "This step failed on {node}. You can try it again. Error: {error}"
        "Cette étape a échoué sur {node}. Vous pouvez la relancer. Erreur : {error}"
        "Dieser Schritt ist auf {node} fehlgeschlagen. Sie können ihn wiederholen. Fehler: {error}"
        "Este paso ha fallado en {node}. Puede volver a intentarlo. Error: {error}";
    draft_gone()
        "Your answers are not stored on this server. Choose the application again."
        "Vos réponses ne sont pas enregistrées sur ce serveur. Choisissez à nouveau l’application."
        "Ihre Angaben sind auf diesem Server nicht gespeichert. Wählen Sie die Anwendung erneut."
        "Sus respuestas no están guardadas en este servidor. Vuelva a elegir la aplicación.";

    what_to_protect()
        "What do you want to protect?" "Que voulez-vous protéger ?"
        "Was möchten Sie schützen?" "¿Qué quiere proteger?";
    found_on(nodes)
        "Found on {nodes}" "Trouvé sur {nodes}" "Gefunden auf {nodes}" "Encontrado en {nodes}";
    about_file_server()
        "One server shares the files, and every change is replicated to the other."
        "Un serveur partage les fichiers ; chaque modification est répliquée sur l’autre."
        "Ein Server gibt die Dateien frei; jede Änderung wird auf den anderen repliziert."
        "Un servidor comparte los archivos y cada cambio se replica en el otro.";
    about_database()
        "One server runs the database, and every change is replicated to the other."
        "Un serveur exécute la base de données ; chaque modification est répliquée sur l’autre."
        "Ein Server betreibt die Datenbank; jede Änderung wird auf den anderen repliziert."
        "Un servidor ejecuta la base de datos y cada cambio se replica en el otro.";
    about_video_server()
        "One server runs the management services, and their database is replicated to the other."
        "Un serveur exécute les services de gestion ; leur base de données est répliquée sur \
         l’autre."
        "Ein Server betreibt die Verwaltungsdienste; ihre Datenbank wird auf den anderen \
         repliziert."
        "Un servidor ejecuta los servicios de gestión y su base de datos se replica en el otro.";
    about_guest()
        "One server runs a virtual machine, and its disks are replicated to the other."
        "Un serveur exécute une machine virtuelle ; ses disques sont répliqués sur l’autre."
        "Ein Server betreibt eine virtuelle Maschine; ihre Platten werden auf den anderen \
         repliziert."
        "Un servidor ejecuta una máquina virtual y sus discos se replican en el otro.";
    shut_guest_down()
        "Shut the virtual machine down before you continue, because its disks must be copied."
        "Arrêtez la machine virtuelle avant de continuer, car ses disques doivent être copiés."
        "Fahren Sie die virtuelle Maschine zuerst herunter, denn ihre Platten werden kopiert."
        "Apague la máquina virtual antes de continuar, porque hay que copiar sus discos.";
    web_site() "Website" "Site web" "Website" "Sitio web";
    about_web_site()
        "nginx serves one folder, which is replicated between the two servers."
        "nginx sert un dossier, répliqué entre les deux serveurs."
        "nginx liefert einen Ordner aus, der zwischen beiden Servern repliziert wird."
        "nginx sirve una carpeta que se replica entre los dos servidores.";
    own_nginx_settings()
        "Your configuration in /etc/nginx is not used. To keep it, protect nginx as a Linux \
         service instead."
        "Votre configuration dans /etc/nginx n’est pas utilisée. Pour la conserver, protégez \
         plutôt nginx en tant que service Linux."
        "Ihre Konfiguration in /etc/nginx wird nicht verwendet. Um sie zu behalten, schützen Sie \
         nginx stattdessen als Linux-Dienst."
        "No se usa su configuración de /etc/nginx. Para conservarla, proteja nginx como servicio \
         de Linux.";
    web_farm() "Web farm" "Ferme web" "Webfarm" "Granja web";
    about_web_farm()
        "All servers are active and share the load. No files are replicated."
        "Tous les serveurs sont actifs et se répartissent la charge. Aucun fichier n’est répliqué."
        "Alle Server sind aktiv und teilen sich die Last. Dateien werden nicht repliziert."
        "Todos los servidores están activos y se reparten la carga. No se replican archivos.";
    any_service()
        "Another Linux service" "Autre service Linux"
        "Anderer Linux-Dienst" "Otro servicio de Linux";
    about_any_service()
        "Any systemd service with its folders." "Tout service systemd, avec ses dossiers."
        "Jeder systemd-Dienst mit seinen Ordnern." "Cualquier servicio systemd con sus carpetas.";
    windows_service()
        "Another Windows service" "Autre service Windows"
        "Anderer Windows-Dienst" "Otro servicio de Windows";
    about_windows_service()
        "Any service with its folders." "Tout service, avec ses dossiers."
        "Jeder Dienst mit seinen Ordnern." "Cualquier servicio con sus carpetas.";
    about_balanced_farm()
        "All servers are active behind your load balancer. No files are replicated."
        "Tous les serveurs sont actifs derrière votre répartiteur de charge. Aucun fichier n’est \
         répliqué."
        "Alle Server sind hinter Ihrem Load Balancer aktiv. Dateien werden nicht repliziert."
        "Todos los servidores están activos tras su balanceador de carga. No se replican archivos.";
    no_pair(module)
        "Choose the servers of {module} first. A mirror needs exactly two servers on one network, \
         and this server must be one of them (havre cluster place {module} NODE NODE)."
        "Choisissez d’abord les serveurs de {module}. Un miroir nécessite exactement deux serveurs \
         sur un même réseau, dont celui-ci (havre cluster place {module} NODE NODE)."
        "Wählen Sie zuerst die Server für {module}. Ein Spiegel braucht genau zwei Server in einem \
         Netzwerk, darunter diesen (havre cluster place {module} NODE NODE)."
        "Elija primero los servidores de {module}. Un espejo necesita exactamente dos servidores \
         en una misma red, incluido este (havre cluster place {module} NODE NODE).";
    choose_servers()
        "Choose the servers" "Choisir les serveurs" "Server wählen" "Elegir los servidores";
    about_servers(own)
        "A mirror runs on two servers, and a farm on two or more. {own} must be one of them. The \
         choice applies to the application with this name."
        "Un miroir fonctionne sur deux serveurs, et une ferme sur deux ou plus. {own} doit en \
         faire partie. Ce choix s’applique à l’application qui porte ce nom."
        "Ein Spiegel läuft auf zwei Servern, eine Farm auf zwei oder mehr. {own} muss dazugehören. \
         Die Wahl gilt für die Anwendung mit diesem Namen."
        "Un espejo funciona en dos servidores, y una granja en dos o más. {own} debe ser uno de \
         ellos. La elección se aplica a la aplicación con este nombre.";
    package()
        "Import a module (.safe)" "Importer un module (.safe)"
        "Modul importieren (.safe)" "Importar un módulo (.safe)";
    about_package()
        "SafeKit modules work too. A module’s scripts run as {DAEMON_USER}, so import only \
         modules that you trust."
        "Les modules SafeKit conviennent aussi. Les scripts d’un module s’exécutent en tant que \
         {DAEMON_USER} : n’importez que des modules de confiance."
        "Auch SafeKit-Module sind möglich. Die Skripte eines Moduls laufen als {DAEMON_USER}; \
         importieren Sie daher nur vertrauenswürdige Module."
        "También se admiten módulos de SafeKit. Los scripts de un módulo se ejecutan como \
         {DAEMON_USER}: importe únicamente módulos de confianza.";
    use_package() "Import" "Importer" "Importieren" "Importar";

    few_questions(what)
        "{what}: a few questions" "{what} : quelques questions"
        "{what}: ein paar Fragen" "{what}: unas preguntas";
    name() "Name in Havre" "Nom dans Havre" "Name in Havre" "Nombre en Havre";
    name_help()
        "Letters, digits, - and _." "Lettres, chiffres, - et _."
        "Buchstaben, Ziffern, - und _." "Letras, cifras, - y _.";
    name_taken(name, node)
        "{node} already has an application named “{name}”. Choose a different name."
        "{node} a déjà une application nommée « {name} ». Choisissez un autre nom."
        "Auf {node} gibt es bereits eine Anwendung namens „{name}“. Wählen Sie einen anderen \
         Namen."
        "{node} ya tiene una aplicación llamada «{name}». Elija otro nombre.";
    address()
        "Virtual IP address" "Adresse IP virtuelle" "Virtuelle IP-Adresse" "Dirección IP virtual";
    address_help()
        "A free address in the servers’ network that clients connect to. It moves with the \
         application."
        "Une adresse libre du réseau des serveurs, à laquelle les clients se connectent. Elle \
         suit l’application."
        "Eine freie Adresse im Netzwerk der Server, mit der sich die Clients verbinden. Sie \
         wandert mit der Anwendung."
        "Una dirección libre de la red de los servidores, a la que se conectan los clientes. Se \
         traslada con la aplicación.";
    servers_have(addresses)
        "The servers’ own addresses are {addresses}." "Adresses des serveurs : {addresses}."
        "Adressen der Server: {addresses}." "Direcciones de los servidores: {addresses}.";
    folder() "Data folder" "Dossier de données" "Datenordner" "Carpeta de datos";
    folders()
        "Data folders, separated by commas" "Dossiers de données, séparés par des virgules"
        "Datenordner, durch Kommas getrennt" "Carpetas de datos, separadas por comas";
    folder_help()
        "An absolute path that only this application uses. Allowed characters: letters, digits \
         and . _ -"
        "Un chemin absolu propre à cette application. Caractères autorisés : lettres, chiffres et \
         . _ -"
        "Ein absoluter Pfad, den nur diese Anwendung verwendet. Erlaubte Zeichen: Buchstaben, \
         Ziffern und . _ -"
        "Una ruta absoluta exclusiva de esta aplicación. Caracteres permitidos: letras, cifras y \
         . _ -";
    port() "Port" "Port" "Port" "Puerto";
    ports()
        "Ports, separated by commas" "Ports, séparés par des virgules"
        "Ports, durch Kommas getrennt" "Puertos, separados por comas";
    port_help() "TCP, 1 to 65535." "TCP, de 1 à 65535." "TCP, 1 bis 65535." "TCP, de 1 a 65535.";
    services() "Services" "Services" "Dienste" "Servicios";
    services_help()
        "The service names in {MANAGER}, in start order, separated by commas."
        "Les noms des services dans {MANAGER}, dans l’ordre de démarrage, séparés par des \
         virgules."
        "Die Dienstnamen in {MANAGER}, in Startreihenfolge und durch Kommas getrennt."
        "Los nombres de los servicios en {MANAGER}, en orden de inicio y separados por comas.";
    guest() "Virtual machine" "Machine virtuelle" "Virtuelle Maschine" "Máquina virtual";
    guest_help()
        "Its name in Get-VM. It must be defined on both servers."
        "Son nom dans Get-VM. Elle doit être définie sur les deux serveurs."
        "Ihr Name in Get-VM. Sie muss auf beiden Servern definiert sein."
        "Su nombre en Get-VM. Debe estar definida en ambos servidores.";
    version() "Version" "Version" "Version" "Versión";
    version_help()
        "The major version, such as 15." "La version majeure, par exemple 15."
        "Die Hauptversion, z. B. 15." "La versión principal, por ejemplo 15.";
    text_help()
        "A value that this module requires. See the module’s documentation."
        "Une valeur requise par ce module. Consultez sa documentation."
        "Ein Wert, den dieses Modul benötigt. Siehe die Dokumentation des Moduls."
        "Un valor que requiere este módulo. Consulte su documentación.";
    loss()
        "A failover may lose confirmed writes" "Un basculement peut perdre des écritures confirmées"
        "Ein Failover darf bestätigte Schreibvorgänge verlieren"
        "Una conmutación por error puede perder escrituras confirmadas";
    loss_help()
        "Enter “yes” to allow settings with which the application confirms writes before they are \
         on disk, and “no” otherwise."
        "Saisissez « yes » pour autoriser les réglages avec lesquels l’application confirme des \
         écritures avant qu’elles soient sur le disque, sinon « no »."
        "Geben Sie „yes“ ein, um Einstellungen zu erlauben, mit denen die Anwendung \
         Schreibvorgänge vor dem Speichern bestätigt, sonst „no“."
        "Escriba «yes» para permitir ajustes con los que la aplicación confirma escrituras antes \
         de que estén en el disco, o «no» en caso contrario.";
    more_settings() "More settings" "Autres réglages" "Weitere Einstellungen" "Más ajustes";
    author_says(comment)
        "Comment in the package: {comment}" "Commentaire du paquet : {comment}"
        "Kommentar im Paket: {comment}" "Comentario del paquete: {comment}";
    network() "Heartbeat network" "Réseau de heartbeat" "Heartbeat-Netzwerk" "Red de latidos";
    its_name() "Name" "Nom" "Name" "Nombre";
    its_address() "Address" "Adresse" "Adresse" "Dirección";
    its_script() "Script" "Script" "Skript" "Script";
    its_arguments() "Arguments" "Arguments" "Argumente" "Argumentos";
    part_of(whole, part) "{whole}: {part}" "{whole} : {part}" "{whole}: {part}" "{whole}: {part}";
    other_system(other, own)
        "This package is written for {other}, but these servers run {own}. Import the package for \
         {own} instead."
        "Ce paquet est conçu pour {other}, mais ces serveurs fonctionnent sous {own}. Importez \
         plutôt le paquet pour {own}."
        "Dieses Paket ist für {other} geschrieben, diese Server laufen aber unter {own}. \
         Importieren Sie stattdessen das Paket für {own}."
        "Este paquete está hecho para {other}, pero estos servidores usan {own}. Importe en su \
         lugar el paquete para {own}.";
    bad_answer(label, typed, help)
        "{label}: “{typed}” cannot be used. {help}" "{label} : « {typed} » ne convient pas. {help}"
        "{label}: „{typed}“ ist ungültig. {help}" "{label}: «{typed}» no es válido. {help}";

    check() "Check" "Vérifier" "Prüfen" "Comprobar";
    check_again() "Check again" "Vérifier à nouveau" "Erneut prüfen" "Volver a comprobar";
    checked_on(nodes)
        "Checked on {nodes}" "Vérifié sur {nodes}" "Geprüft auf {nodes}" "Comprobado en {nodes}";
    nothing_wrong()
        "The checks found no problem." "Les vérifications n’ont révélé aucun problème."
        "Die Prüfungen haben kein Problem ergeben."
        "Las comprobaciones no han encontrado ningún problema.";
    passed_checks(count)
        "Checks that passed: {count}" "Vérifications réussies : {count}"
        "Bestandene Prüfungen: {count}" "Comprobaciones superadas: {count}";
    correct_first(what)
        "Correct this first: {what}" "Corrigez d’abord ceci : {what}"
        "Beheben Sie zuerst dies: {what}" "Corrija primero esto: {what}";
    changed_meanwhile()
        "Nothing was done, because a server has changed since the check. Check again."
        "Action non effectuée : un serveur a changé depuis la vérification. Vérifiez à nouveau."
        "Die Aktion wurde nicht ausgeführt, weil sich ein Server seit der Prüfung geändert hat. \
         Prüfen Sie erneut."
        "No se ha realizado la acción porque un servidor ha cambiado desde la comprobación. \
         Vuelva a comprobar.";

    which_data()
        "Which server has the data you want to keep?"
        "Quel serveur a les données à garder ?"
        "Welcher Server hat die Daten, die bleiben sollen?"
        "¿Qué servidor tiene los datos que quiere conservar?";
    keep_data_of(node)
        "Keep the data on {node}" "Conserver les données de {node}"
        "Die Daten von {node} behalten" "Conservar los datos de {node}";
    empty() "empty" "vide" "leer" "vacía";
    amount(bytes, files)
        "{bytes}, files: {files}" "{bytes}, fichiers : {files}"
        "{bytes}, Dateien: {files}" "{bytes}, archivos: {files}";
    amount_at_least(bytes, files)
        "more than {bytes} and {files} files" "plus de {bytes} et de {files} fichiers"
        "mehr als {bytes} und {files} Dateien" "más de {bytes} y de {files} archivos";
    own_databases(count)
        "User databases: {count}" "Bases utilisateur : {count}"
        "Benutzerdatenbanken: {count}" "Bases de datos de usuario: {count}";
    oldest_file(age)
        "Age of the oldest file: {age}" "Âge du plus ancien fichier : {age}"
        "Alter der ältesten Datei: {age}" "Antigüedad del archivo más viejo: {age}";
    last_change() "Last change:" "Dernière modification :" "Letzte Änderung:" "Último cambio:";
    other_is_replaced()
        "On the other server, these folders will be replaced by a copy of the chosen data. Files \
         that differ there are quarantined in .havre/diverged."
        "Sur l’autre serveur, ces dossiers seront remplacés par une copie des données choisies. \
         Ses fichiers divergents seront mis en quarantaine dans .havre/diverged."
        "Auf dem anderen Server werden diese Ordner durch eine Kopie der gewählten Daten ersetzt. \
         Dort abweichende Dateien kommen unter .havre/diverged in Quarantäne."
        "En el otro servidor, estas carpetas se sustituirán por una copia de los datos elegidos. \
         Sus archivos divergentes se pondrán en cuarentena en .havre/diverged.";
    is_restarted()
        "Your users will be interrupted: Havre stops the application and starts it again."
        "Le service sera interrompu : Havre arrête l’application, puis la redémarre."
        "Es kommt zu einer Unterbrechung: Havre stoppt die Anwendung und startet sie neu."
        "El servicio se interrumpirá: Havre detiene la aplicación y la vuelve a iniciar.";
    nothing_copied()
        "No files are replicated: you must keep them identical on all servers"
        "Aucun fichier n’est répliqué : il vous revient de les garder identiques sur tous les \
         serveurs"
        "Dateien werden nicht repliziert: Sie müssen sie selbst auf allen Servern gleich halten"
        "No se replican archivos: debe mantenerlos idénticos en todos los servidores";
    type_name()
        "To confirm, type the name of the server whose data you want to keep"
        "Pour confirmer, saisissez le nom du serveur dont vous voulez conserver les données"
        "Geben Sie zur Bestätigung den Namen des Servers ein, dessen Daten Sie behalten möchten"
        "Para confirmar, escriba el nombre del servidor cuyos datos desea conservar";
    choose_server(nodes)
        "Choose the server whose data you want to keep, and type its name: {nodes}."
        "Choisissez le serveur dont vous voulez conserver les données et saisissez son nom : \
         {nodes}."
        "Wählen Sie den Server, dessen Daten Sie behalten möchten, und geben Sie seinen Namen \
         ein: {nodes}."
        "Elija el servidor cuyos datos desea conservar y escriba su nombre: {nodes}.";
    choose_or_confirm(other)
        "Choose {other}, or confirm the replacement (in a terminal: --confirm)."
        "Choisissez {other}, ou confirmez le remplacement (dans un terminal : --confirm)."
        "Wählen Sie {other}, oder bestätigen Sie das Ersetzen (im Terminal: --confirm)."
        "Elija {other} o confirme la sustitución (en un terminal: --confirm).";
    if_kept(node)
        "If you keep the data on {node}:" "Si vous conservez les données de {node} :"
        "Wenn Sie die Daten von {node} behalten:" "Si conserva los datos de {node}:";
    confirm_replacement()
        "I have read the warning, and confirm the replacement"
        "J’ai lu l’avertissement et je confirme le remplacement"
        "Ich habe die Warnung gelesen und bestätige das Ersetzen"
        "He leído el aviso y confirmo la sustitución";
    review_quarantine()
        "Review quarantined files" "Examiner les fichiers en quarantaine"
        "Dateien in Quarantäne prüfen" "Revisar los archivos en cuarentena";
    protect(name) "Protect {name}" "Protéger {name}" "{name} schützen" "Proteger {name}";
    not_started(name, node, error, command)
        "{name} is installed, but was not started on {node} ({error}). Finish with: {command}"
        "{name} est installé, mais n’a pas démarré sur {node} ({error}). Terminez par : {command}"
        "{name} ist installiert, aber auf {node} nicht gestartet ({error}). Weiter mit: {command}"
        "{name} está instalado, pero no se inició en {node} ({error}). Termine con: {command}";

    not_yet(name)
        "{name} is not protected yet" "{name} n’est pas encore protégé"
        "{name} ist noch nicht geschützt" "{name} aún no está protegido";
    goes_on_alone()
        "The set-up continues even if you close this page."
        "La configuration se poursuit même si vous fermez cette page."
        "Die Einrichtung läuft weiter, auch wenn Sie diese Seite schließen."
        "La configuración continúa aunque cierre esta página.";
    details()
        "Details and actions" "Détails et actions" "Details und Aktionen" "Detalles y acciones";
    is_protected(name)
        "{name} is protected" "{name} est protégé" "{name} ist geschützt" "{name} está protegido";
    now_try()
        "Test a failover before you go into production: pull the plug on a server."
        "Testez un basculement avant la mise en production : débranchez un serveur."
        "Testen Sie vor dem Produktivbetrieb ein Failover: Ziehen Sie bei einem Server den \
         Stecker."
        "Pruebe una conmutación por error antes de pasar a producción: desenchufe un servidor.";
    last_things() "Next steps" "Étapes suivantes" "Nächste Schritte" "Próximos pasos";
    point_users(address)
        "Point your users to the virtual IP address {address} instead of a server’s own address."
        "Dirigez vos utilisateurs vers l’adresse IP virtuelle {address} plutôt que vers l’adresse \
         d’un serveur."
        "Lassen Sie Ihre Benutzer die virtuelle IP-Adresse {address} statt der Adresse eines \
         Servers verwenden."
        "Dirija a sus usuarios a la dirección IP virtual {address} en lugar de a la de un \
         servidor.";
    set_up_alarms()
        "Set up alarms for server failures" "Configurer des alertes en cas de panne"
        "Alarme für Serverausfälle einrichten" "Configurar alarmas para fallos de servidor";
    trust_console()
        "Trust the console in this browser" "Approuver la console dans ce navigateur"
        "Der Konsole in diesem Browser vertrauen" "Confiar en la consola en este navegador";
    try_takeover()
        "Test a switchover…" "Tester un basculement manuel…"
        "Switchover testen…" "Probar una conmutación manual…";
}
