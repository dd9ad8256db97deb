//! The labels of the settings and their values in the form.

use crate::words::Language;

/// Returns the label of a setting's value, or the value itself if it has no label.
pub(crate) fn of_choice(l: Language, attribute: &str, value: &str) -> String {
    match (attribute, value) {
        (_, "on") => yes(l),
        (_, "off") => no(l),
        ("boot", "auto") => if_it_ran(l),
        ("boot", "ignore") => as_commanded(l),
        ("async", "second") => received(l),
        ("async", "none") => on_disk(l),
        ("onstartfailure", "stop") => stop(l),
        ("onstartfailure", "failover") => hand_over(l),
        ("onstartfailure", "ignore") => go_on(l),
        ("action", "restart") => restart(l),
        ("action", "stopstart") => hand_over(l),
        ("action", "wait") => wait(l),
        ("action", "noaction") => only_report(l),
        _ => value.to_owned(),
    }
}

crate::words::words! {
    address_and_data()
        "Address and data" "Adresse et données" "Adresse und Daten" "Dirección y datos";
    failures()
        "Failure handling" "Gestion des pannes" "Verhalten bei Ausfällen" "Gestión de fallos";
    start_and_stop() "Start and stop" "Démarrage et arrêt" "Start und Stopp" "Inicio y parada";
    values()
        "Application parameters" "Paramètres de l’application"
        "Parameter der Anwendung" "Parámetros de la aplicación";
    address()
        "Virtual IP address" "Adresse IP virtuelle" "Virtuelle IP-Adresse" "Dirección IP virtual";
    shared_port()
        "Load-balanced port" "Port à répartir" "Port für die Lastverteilung" "Puerto balanceado";
    weight() "Server weight" "Poids du serveur" "Gewichtung des Servers" "Peso del servidor";
    folder() "Replicated folder" "Dossier répliqué" "Replizierter Ordner" "Carpeta replicada";
    files_stay()
        "Changing this does not move the files." "Le modifier ne déplace pas les fichiers."
        "Eine Änderung verschiebt die Dateien nicht." "Cambiarla no mueve los archivos.";
    write_waits()
        "A write is confirmed" "Une écriture est confirmée"
        "Ein Schreibvorgang wird bestätigt" "Una escritura se confirma";
    received()
        "When the other server has received it" "Dès que l’autre serveur l’a reçue"
        "Sobald der andere Server ihn empfangen hat" "Cuando el otro servidor la ha recibido";
    on_disk()
        "When it is on the disks of both servers"
        "Dès qu’elle est sur le disque des deux serveurs"
        "Sobald er auf den Datenträgern beider Server steht"
        "Cuando está en el disco de ambos servidores";
    copy_speed()
        "Resync bandwidth limit in KiB/s (empty: unlimited)"
        "Débit maximal de resynchronisation en Kio/s (vide : illimité)"
        "Bandbreitenlimit der Resynchronisierung in KiB/s (leer: unbegrenzt)"
        "Ancho de banda máximo de resincronización en KiB/s (vacío: sin límite)";
    timeout()
        "Heartbeat timeout before failover" "Délai sans heartbeat avant basculement"
        "Heartbeat-Timeout bis zum Failover" "Tiempo sin latido antes de la conmutación por error";
    pulse()
        "Heartbeat interval" "Intervalle des heartbeats"
        "Heartbeat-Intervall" "Intervalo entre latidos";
    failover()
        "Automatic failover" "Basculement automatique"
        "Automatisches Failover" "Conmutación por error automática";
    repairs()
        "Maximum number of restarts" "Nombre maximal de redémarrages"
        "Maximale Anzahl der Neustarts" "Número máximo de reinicios";
    retry_after()
        "Pause before Havre tries again after giving up"
        "Pause avant que Havre réessaie après un abandon"
        "Pause, bevor Havre es nach dem Aufgeben erneut versucht"
        "Pausa antes de que Havre vuelva a intentarlo tras desistir";
    repairs_within()
        "Period in which restarts are counted" "Période de comptage des redémarrages"
        "Zeitraum, in dem Neustarts gezählt werden" "Periodo en el que se cuentan los reinicios";
    boot()
        "Start at boot" "Lancer au démarrage du serveur"
        "Beim Hochfahren starten" "Iniciar al arrancar el servidor";
    if_it_ran()
        "If it was running before" "Si elle était en service auparavant"
        "Wenn sie zuvor lief" "Si estaba en ejecución";
    as_commanded()
        "As set on the command line" "Selon la ligne de commande"
        "Wie auf der Kommandozeile festgelegt" "Según la línea de comandos";
    start_failure()
        "If the start script fails" "Si le script de démarrage échoue"
        "Wenn das Startskript fehlschlägt" "Si falla el script de inicio";
    stop() "Stop" "Arrêter" "Stoppen" "Detener";
    hand_over()
        "Fail over to the other server" "Basculer vers l’autre serveur"
        "Failover auf den anderen Server" "Conmutar al otro servidor";
    go_on()
        "Log the error and continue" "Journaliser l’erreur et continuer"
        "Fehler protokollieren und fortfahren" "Registrar el error y continuar";
    stop_limit()
        "Stop script timeout" "Délai maximal du script d’arrêt"
        "Timeout des Stoppskripts" "Tiempo máximo del script de parada";
    yes() "Yes" "Oui" "Ja" "Sí";
    no() "No" "Non" "Nein" "No";
    time_range(least, most, unit)
        "From {least} to {most}. The default unit is {unit}."
        "De {least} à {most}. Unité par défaut : {unit}."
        "Von {least} bis {most}. Standardeinheit: {unit}."
        "De {least} a {most}. Unidad por defecto: {unit}.";
    resources()
        "Add or remove folders, addresses and ports"
        "Ajouter ou retirer des dossiers, des adresses et des ports"
        "Ordner, Adressen und Ports hinzufügen oder entfernen"
        "Añadir o quitar carpetas, direcciones y puertos";
    checkers() "Checkers" "Contrôles" "Prüfungen" "Comprobaciones";
    add(what) "Add: {what}" "Ajouter : {what}" "Hinzufügen: {what}" "Añadir: {what}";
    remove() "Remove" "Retirer" "Entfernen" "Quitar";
    path() "Absolute path" "Chemin absolu" "Absoluter Pfad" "Ruta absoluta";
    folder_help()
        "The primary’s files are copied to the secondary. If you remove a folder later, its files \
         stay on both servers."
        "Les fichiers du primaire sont copiés sur le secondaire. Si vous retirez un dossier par la \
         suite, ses fichiers restent sur les deux serveurs."
        "Die Dateien des Primärservers werden auf den Sekundärserver kopiert. Wenn Sie einen \
         Ordner später entfernen, bleiben seine Dateien auf beiden Servern."
        "Los archivos del primario se copian al secundario. Si más adelante quita una carpeta, sus \
         archivos permanecen en ambos servidores.";
    ip_address() "IP address" "Adresse IP" "IP-Adresse" "Dirección IP";
    address_help()
        "Enter a free address in the servers’ network."
        "Saisissez une adresse libre du réseau des serveurs."
        "Geben Sie eine freie Adresse aus dem Netzwerk der Server ein."
        "Escriba una dirección libre de la red de los servidores.";
    port() "Port" "Port" "Port" "Puerto";
    protocol() "Protocol" "Protocole" "Protokoll" "Protocolo";
    shared_port_help()
        "The servers share the clients of this port. Each client stays on one server."
        "Les serveurs se répartissent les clients de ce port. Chaque client reste sur un serveur."
        "Die Server teilen sich die Clients dieses Ports. Jeder Client bleibt auf einem Server."
        "Los servidores se reparten los clientes de este puerto. Cada cliente permanece en un \
         servidor.";
    process_check()
        "Process check" "Contrôle de processus" "Prozessprüfung" "Comprobación de proceso";
    process_name() "Process name" "Nom du processus" "Prozessname" "Nombre del proceso";
    process_help()
        "The check fails if no process of this name is running."
        "Le contrôle échoue si aucun processus de ce nom ne s’exécute."
        "Die Prüfung schlägt fehl, wenn kein Prozess dieses Namens läuft."
        "La comprobación falla si no hay ningún proceso con este nombre en ejecución.";
    port_check()
        "TCP port check" "Contrôle de port TCP" "TCP-Portprüfung" "Comprobación de puerto TCP";
    port_check_help()
        "The check fails if the port accepts no connection."
        "Le contrôle échoue si le port n’accepte aucune connexion."
        "Die Prüfung schlägt fehl, wenn der Port keine Verbindung annimmt."
        "La comprobación falla si el puerto no acepta conexiones.";
    host()
        "IP address or host name" "Adresse IP ou nom d’hôte"
        "IP-Adresse oder Hostname" "Dirección IP o nombre de host";
    ping_check() "Ping check" "Contrôle par ping" "Ping-Prüfung" "Comprobación de ping";
    ping_help()
        "The check fails if the host, usually your router, does not reply to ping."
        "Le contrôle échoue si l’hôte, en général votre routeur, ne répond pas au ping."
        "Die Prüfung schlägt fehl, wenn der Host, meist Ihr Router, nicht auf Ping antwortet."
        "La comprobación falla si el host, normalmente su router, no responde al ping.";
    script_check()
        "Custom check" "Contrôle personnalisé" "Eigene Prüfung" "Comprobación personalizada";
    script() "Script name" "Nom du script" "Skriptname" "Nombre del script";
    script_help()
        "The check fails if the script exits with an error. Create the script under Scripts first."
        "Le contrôle échoue si le script se termine en erreur. Créez-le d’abord dans Scripts."
        "Die Prüfung schlägt fehl, wenn das Skript mit einem Fehler endet. Erstellen Sie es zuerst \
         unter Skripte."
        "La comprobación falla si el script termina con un error. Créelo primero en Scripts.";
    action()
        "If the check fails" "Si le contrôle échoue"
        "Wenn die Prüfung fehlschlägt" "Si la comprobación falla";
    restart()
        "Restart the application" "Redémarrer l’application"
        "Anwendung neu starten" "Reiniciar la aplicación";
    wait()
        "Stop on this server until the check passes"
        "Arrêter sur ce serveur jusqu’à ce que le contrôle réussisse"
        "Auf diesem Server stoppen, bis die Prüfung besteht"
        "Detener en este servidor hasta que se supere la comprobación";
    only_report()
        "Only report the failure" "Signaler l’échec uniquement"
        "Fehler nur melden" "Únicamente notificar el fallo";
}
