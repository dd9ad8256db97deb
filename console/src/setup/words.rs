//! The words of the steps from the choice of an application on.

use havre_runtime::system::host::{DAEMON_USER, either};

/// Where people find the names of services.
const MANAGER: &str = either("systemd", "Get-Service");

crate::words::words! {
    title() "Set-up" "Mise en place" "Einrichtung" "Puesta en marcha";
    step_application() "Application" "Application" "Anwendung" "Aplicación";
    step_check() "Check" "Vérification" "Prüfung" "Comprobación";
    step_data() "Data" "Données" "Daten" "Datos";
    step_protected() "Protected" "Protection" "Geschützt" "Protección";
    go_on() "Go on" "Continuer" "Weiter" "Continuar";
    back() "Back" "Retour" "Zurück" "Atrás";
    try_again() "Try again" "Réessayer" "Erneut versuchen" "Reintentar";
    begin_again() "Begin again" "Recommencer" "Neu beginnen" "Empezar de nuevo";
    failed_on(node, error)
        "This step failed on {node}, and can be repeated: {error}"
        "Cette étape a échoué sur {node} et peut être répétée : {error}"
        "Dieser Schritt ist auf {node} gescheitert und kann wiederholt werden: {error}"
        "Este paso ha fallado en {node} y se puede repetir: {error}";
    draft_gone()
        "This server does not have these answers. Choose the application again."
        "Ce serveur n’a pas ces réponses. Choisissez à nouveau l’application."
        "Dieser Server hat diese Angaben nicht. Wählen Sie die Anwendung erneut."
        "Este servidor no tiene estas respuestas. Vuelva a elegir la aplicación.";

    what_to_protect()
        "What do you want to protect?" "Que voulez-vous protéger ?"
        "Was möchten Sie schützen?" "¿Qué quiere proteger?";
    found_on(nodes)
        "Found on {nodes}" "Trouvé sur {nodes}" "Gefunden auf {nodes}" "Encontrado en {nodes}";
    about_file_server()
        "One server shares the files, the other has every change."
        "Un serveur partage les fichiers, l’autre reçoit chaque modification."
        "Ein Server gibt die Dateien frei, der andere hat jede Änderung."
        "Un servidor comparte los archivos, el otro recibe cada cambio.";
    about_database()
        "One server runs the database, the other has every change."
        "Un serveur fait tourner la base, l’autre reçoit chaque modification."
        "Ein Server betreibt die Datenbank, der andere hat jede Änderung."
        "Un servidor ejecuta la base de datos, el otro recibe cada cambio.";
    web_site() "A web site" "Un site web" "Eine Website" "Un sitio web";
    about_web_site()
        "nginx serves the files of one folder, which both servers have."
        "nginx sert les fichiers d’un dossier, présent sur les deux serveurs."
        "nginx liefert die Dateien eines Ordners aus, den beide Server haben."
        "nginx sirve los archivos de una carpeta que tienen ambos servidores.";
    own_nginx_settings()
        "Your settings in /etc/nginx are not used. To keep them, protect nginx as a service."
        "Vos réglages de /etc/nginx sont ignorés. Pour les garder, protégez nginx comme service."
        "/etc/nginx wird nicht verwendet. Wenn Sie es brauchen, schützen Sie nginx als Dienst."
        "No se usan sus ajustes de /etc/nginx. Para conservarlos, proteja nginx como servicio.";
    web_farm() "A web farm" "Une ferme web" "Eine Webfarm" "Una granja web";
    about_web_farm()
        "All servers run and share the clients. No files are copied."
        "Tous les serveurs tournent et se partagent les clients. Aucun fichier n’est copié."
        "Alle Server laufen und teilen sich die Clients. Dateien werden nicht kopiert."
        "Todos los servidores funcionan y se reparten los clientes. No se copian archivos.";
    any_service() "A service of Linux" "Un service Linux" "Ein Linux-Dienst" "Un servicio de Linux";
    about_any_service()
        "Any systemd service with its folders." "Tout service systemd, avec ses dossiers."
        "Jeder systemd-Dienst mit seinen Ordnern." "Cualquier servicio systemd con sus carpetas.";
    windows_service()
        "A service of Windows" "Un service Windows" "Ein Windows-Dienst" "Un servicio de Windows";
    about_windows_service()
        "Any service with its folders." "Tout service, avec ses dossiers."
        "Jeder Dienst mit seinen Ordnern." "Cualquier servicio con sus carpetas.";
    about_balanced_farm()
        "All servers run behind your load balancer. No files are copied."
        "Tous les serveurs tournent derrière votre répartiteur. Aucun fichier n’est copié."
        "Alle Server laufen hinter Ihrem Load Balancer. Dateien werden nicht kopiert."
        "Todos los servidores funcionan tras su balanceador. No se copian archivos.";
    no_pair()
        "This needs a network of exactly two servers in cluster.xml."
        "Il faut pour cela un réseau d’exactement deux serveurs dans cluster.xml."
        "Dafür muss cluster.xml ein Netz mit genau zwei Servern haben."
        "Para esto hace falta una red de exactamente dos servidores en cluster.xml.";
    package() "A package (.safe)" "Un paquet (.safe)" "Ein Paket (.safe)" "Un paquete (.safe)";
    about_package()
        "Also one of SafeKit. Its scripts run as {DAEMON_USER}: take only what you trust."
        "Ceux de SafeKit conviennent. Ses scripts tournent en {DAEMON_USER} : il doit être \
         de confiance."
        "Auch von SafeKit. Seine Skripte laufen als {DAEMON_USER}: es muss vertrauenswürdig sein."
        "También de SafeKit. Sus scripts se ejecutan como {DAEMON_USER}: use solo uno de \
         confianza.";
    use_package() "Use this package" "Utiliser ce paquet" "Paket verwenden" "Usar este paquete";

    few_questions(what)
        "{what}: a few questions" "{what} : quelques questions"
        "{what}: ein paar Fragen" "{what}: unas preguntas";
    name() "Name in Havre" "Nom dans Havre" "Name in Havre" "Nombre en Havre";
    name_help()
        "Letters, digits, - and _." "Lettres, chiffres, - et _."
        "Buchstaben, Ziffern, - und _." "Letras, cifras, - y _.";
    name_taken(name, node)
        "{node} has an application “{name}” already. Choose another name for a further one."
        "{node} a déjà une application « {name} ». Pour une autre, choisissez un autre nom."
        "{node} hat schon eine Anwendung „{name}“. Eine weitere braucht einen anderen Namen."
        "{node} ya tiene una aplicación «{name}». Para otra, elija otro nombre.";
    address()
        "Address for your users" "Adresse pour vos utilisateurs"
        "Adresse für Ihre Benutzer" "Dirección para sus usuarios";
    address_help()
        "A free IP address of the servers’ network. It follows the application."
        "Une adresse IP libre du réseau des serveurs. Elle suit l’application."
        "Eine freie IP-Adresse aus dem Netz der Server. Sie folgt der Anwendung."
        "Una dirección IP libre de la red de los servidores. Sigue a la aplicación.";
    servers_have(addresses)
        "The servers have {addresses}." "Les serveurs ont {addresses}."
        "Die Server haben {addresses}." "Los servidores tienen {addresses}.";
    folder() "Folder with the data" "Dossier des données" "Datenordner" "Carpeta de los datos";
    folders()
        "Folders with the data, separated by commas" "Dossiers de données, séparés par des virgules"
        "Datenordner, durch Kommas getrennt" "Carpetas de datos, separadas por comas";
    folder_help()
        "A whole path of letters, digits and . _ - that only this application uses."
        "Un chemin complet (lettres, chiffres et . _ -) propre à cette application."
        "Ein ganzer Pfad aus Buchstaben, Ziffern und . _ -, den nur diese Anwendung nutzt."
        "Una ruta completa (letras, cifras y . _ -) que solo use esta aplicación.";
    port() "Port" "Port" "Port" "Puerto";
    ports()
        "Ports, separated by commas" "Ports, séparés par des virgules"
        "Ports, durch Kommas getrennt" "Puertos, separados por comas";
    port_help() "TCP, 1 to 65535." "TCP, de 1 à 65535." "TCP, 1 bis 65535." "TCP, de 1 a 65535.";
    services() "Services" "Services" "Dienste" "Servicios";
    services_help()
        "Their names in {MANAGER}, in the order of their start, separated by commas."
        "Leurs noms dans {MANAGER}, dans l’ordre de démarrage, séparés par des virgules."
        "Ihre Namen in {MANAGER}, in der Reihenfolge des Starts, durch Kommas getrennt."
        "Sus nombres en {MANAGER}, en orden de arranque, separados por comas.";
    version() "Version" "Version" "Version" "Versión";
    version_help()
        "Its first number, as 15." "Son premier nombre, par exemple 15."
        "Ihre erste Zahl, etwa 15." "Su primer número, por ejemplo 15.";
    text_help() "One line of text." "Une ligne de texte." "Eine Zeile Text." "Una línea de texto.";
    bad_answer(label, typed, help)
        "{label}: “{typed}” cannot be used. {help}" "{label} : « {typed} » ne convient pas. {help}"
        "{label}: „{typed}“ ist nicht möglich. {help}" "{label}: «{typed}» no sirve. {help}";

    check() "Check" "Vérifier" "Prüfen" "Comprobar";
    check_again() "Check again" "Vérifier à nouveau" "Erneut prüfen" "Volver a comprobar";
    checked_on(nodes)
        "Checked on {nodes}" "Vérifié sur {nodes}" "Geprüft auf {nodes}" "Comprobado en {nodes}";
    correct_first(what)
        "Correct this first: {what}" "Corrigez d’abord ceci : {what}"
        "Beheben Sie zuerst dies: {what}" "Corrija primero esto: {what}";
    changed_meanwhile()
        "A server has changed meanwhile, so nothing was done. Check again."
        "Un serveur a changé entre-temps : rien n’a été fait. Vérifiez à nouveau."
        "Ein Server hat sich inzwischen geändert, daher geschah nichts. Prüfen Sie erneut."
        "Un servidor ha cambiado entretanto y no se ha hecho nada. Vuelva a comprobar.";

    which_data()
        "Which server has the data you want to keep?" "Quel serveur a les données à garder ?"
        "Welcher Server hat die Daten, die bleiben sollen?"
        "¿Qué servidor tiene los datos que quiere conservar?";
    keep_data_of(node)
        "Keep the data of {node}" "Garder les données de {node}"
        "Die Daten von {node} behalten" "Conservar los datos de {node}";
    empty() "empty" "vide" "leer" "vacía";
    amount(bytes, files)
        "{bytes}, files: {files}" "{bytes}, fichiers : {files}"
        "{bytes}, Dateien: {files}" "{bytes}, archivos: {files}";
    amount_at_least(bytes, files)
        "more than {bytes} and {files} files" "plus de {bytes} et de {files} fichiers"
        "mehr als {bytes} und {files} Dateien" "más de {bytes} y de {files} archivos";
    own_databases(count)
        "Databases besides those of the installation: {count}"
        "Bases en plus de celles de l’installation : {count}"
        "Datenbanken außer denen der Installation: {count}"
        "Bases de datos aparte de las de la instalación: {count}";
    oldest_file(age)
        "Age of the oldest file: {age}" "Âge du plus ancien fichier : {age}"
        "Alter der ältesten Datei: {age}" "Antigüedad del archivo más viejo: {age}";
    last_change() "Last change:" "Dernière modification :" "Letzte Änderung:" "Último cambio:";
    other_is_replaced()
        "These folders on the other server are replaced by a copy. Its files that differ are \
         quarantined in .havre/diverged."
        "Sur l’autre serveur, ces dossiers sont remplacés par une copie. Ses fichiers qui \
         diffèrent sont mis en quarantaine dans .havre/diverged."
        "Auf dem anderen Server werden diese Ordner durch eine Kopie ersetzt. Seine abweichenden \
         Dateien kommen in .havre/diverged in Quarantäne."
        "En el otro servidor, estas carpetas se sustituyen por una copia. Sus archivos que \
         difieren pasan a cuarentena en .havre/diverged.";
    is_restarted()
        "Your users will be interrupted: Havre stops the application and starts it again."
        "Vos utilisateurs seront interrompus : Havre arrête l’application, puis la relance."
        "Ihre Benutzer werden unterbrochen: Havre beendet die Anwendung und startet sie neu."
        "Sus usuarios notarán un corte: Havre detiene la aplicación y la vuelve a iniciar.";
    nothing_copied()
        "No files are copied: keep them equal on all servers yourself"
        "Aucun fichier n’est copié : gardez-les vous-même identiques partout"
        "Dateien werden nicht kopiert: halten Sie sie selbst überall gleich"
        "No se copian archivos: manténgalos usted iguales en todos los servidores";
    type_name()
        "To confirm, type the name of the server whose data you keep"
        "Pour confirmer, tapez le nom du serveur dont vous gardez les données"
        "Geben Sie zur Bestätigung den Namen des Servers ein, dessen Daten bleiben"
        "Para confirmar, escriba el nombre del servidor cuyos datos conserva";
    choose_server(nodes)
        "Choose the server whose data you keep, and type its name: {nodes}."
        "Choisissez le serveur dont vous gardez les données, et tapez son nom : {nodes}."
        "Wählen Sie den Server, dessen Daten bleiben, und geben Sie seinen Namen ein: {nodes}."
        "Elija el servidor cuyos datos conserva y escriba su nombre: {nodes}.";
    choose_or_confirm(other)
        "Choose {other}, or confirm the replacement (in a terminal: --confirm)."
        "Choisissez {other}, ou confirmez le remplacement (dans un terminal : --confirm)."
        "Wählen Sie {other}, oder bestätigen Sie das Ersetzen (im Terminal: --confirm)."
        "Elija {other} o confirme la sustitución (en un terminal: --confirm).";
    if_kept(node)
        "If you keep the data of {node}:" "Si vous gardez les données de {node} :"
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
    adopt_first(name, node, command)
        "{name} is installed. To move its data onto a replicated disk and start it, stop the \
         application, then run in PowerShell on {node}: {command}"
        "{name} est installé. Pour placer ses données sur un disque répliqué et le démarrer, \
         arrêtez l’application, puis lancez dans PowerShell sur {node} : {command}"
        "{name} ist installiert. Für den Umzug der Daten auf eine replizierte Platte und den \
         Start: Anwendung beenden, dann in PowerShell auf {node}: {command}"
        "{name} está instalado. Para pasar sus datos a un disco replicado e iniciarlo, detenga \
         la aplicación y ejecute en PowerShell en {node}: {command}";
    not_started(name, node, error, command)
        "{name} is installed, but was not started on {node} ({error}). Finish with: {command}"
        "{name} est installé, mais n’a pas démarré sur {node} ({error}). Terminez par : {command}"
        "{name} ist installiert, aber auf {node} nicht gestartet ({error}). Weiter mit: {command}"
        "{name} está instalado, pero no se inició en {node} ({error}). Termine con: {command}";

    not_yet(name)
        "{name} is not protected yet" "{name} n’est pas encore protégé"
        "{name} ist noch nicht geschützt" "{name} aún no está protegido";
    goes_on_alone()
        "The servers go on by themselves, also if you close this page."
        "Les serveurs continuent seuls, même si vous fermez cette page."
        "Die Server machen von selbst weiter, auch wenn Sie diese Seite schließen."
        "Los servidores siguen solos, aunque cierre esta página.";
    details() "Details and actions" "Détails et actions" "Details, Aktionen" "Detalles y acciones";
    is_protected(name)
        "{name} is protected" "{name} est protégé" "{name} ist geschützt" "{name} está protegido";
    now_try()
        "Now try it, while nobody depends on it: pull the plug of a server."
        "Essayez maintenant, tant que personne n’en dépend : débranchez un serveur."
        "Probieren Sie es aus, solange niemand darauf angewiesen ist: schalten Sie einen Server ab."
        "Pruébelo ahora que nadie depende de ello: desenchufe un servidor.";
    last_things() "Last things" "Pour finir" "Zum Schluss" "Para terminar";
    point_users(address)
        "Point your users to {address} instead of a server’s own address."
        "Dirigez vos utilisateurs vers {address} plutôt que vers l’adresse d’un serveur."
        "Lassen Sie Ihre Benutzer {address} statt der Adresse eines Servers verwenden."
        "Dirija a sus usuarios a {address} en vez de a la dirección de un servidor.";
    set_up_alarms()
        "Tell somebody when a server fails" "Prévenir quelqu’un quand un serveur tombe"
        "Jemanden benachrichtigen, wenn ein Server ausfällt" "Avisar cuando falle un servidor";
    trust_console()
        "Make this browser trust the console" "Faire reconnaître la console par ce navigateur"
        "Diesen Browser der Konsole vertrauen lassen" "Hacer que el navegador confíe en la consola";
    try_takeover() "Try a takeover…" "Essayer une reprise…" "Übernahme testen…" "Probar un relevo…";
}
