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
}
