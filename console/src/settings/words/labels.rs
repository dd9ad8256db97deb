//! What the form calls settings and their values.

use crate::words::Language;

/// A value of a setting in words; as it is written if there are none.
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
    failures() "When something fails" "En cas de panne" "Wenn etwas ausfällt" "Cuando algo falla";
    start_and_stop() "Start and stop" "Démarrage et arrêt" "Start und Stopp" "Inicio y parada";
    values()
        "Values of this application" "Valeurs de cette application"
        "Werte dieser Anwendung" "Valores de esta aplicación";
    address()
        "Address for users" "Adresse pour les utilisateurs"
        "Adresse für Benutzer" "Dirección para los usuarios";
    shared_port()
        "Port whose clients are shared" "Port dont les clients sont répartis"
        "Port, dessen Clients verteilt werden" "Puerto cuyos clientes se reparten";
    weight() "Weight of the server" "Poids du serveur" "Gewicht des Servers" "Peso del servidor";
    folder() "Replicated folder" "Dossier répliqué" "Replizierter Ordner" "Carpeta replicada";
    files_stay()
        "Changing this does not move the files." "Le modifier ne déplace pas les fichiers."
        "Eine Änderung verschiebt die Dateien nicht." "Cambiarla no mueve los archivos.";
    write_waits()
        "When data count as saved" "Quand les données sont tenues pour enregistrées"
        "Wann Daten als gespeichert gelten" "Cuándo se dan los datos por guardados";
    received()
        "When the other server has received them" "Quand l’autre serveur les a reçues"
        "Wenn der andere Server sie empfangen hat" "Cuando el otro servidor los ha recibido";
    on_disk()
        "When they are on the disks of both" "Quand elles sont sur les deux disques"
        "Wenn sie auf beiden Platten sind" "Cuando están en los discos de ambos";
    copy_speed()
        "Speed limit for catching up, KiB/s (empty: none)"
        "Débit maximal du rattrapage, Kio/s (vide : illimité)"
        "Tempolimit beim Abgleich, KiB/s (leer: keines)"
        "Límite al resincronizar, KiB/s (vacío: ninguno)";
    timeout()
        "Time without heartbeat before takeover" "Délai sans signal de vie avant la reprise"
        "Zeit ohne Lebenszeichen bis zur Übernahme" "Tiempo sin latido antes del relevo";
    pulse()
        "Time between heartbeats" "Intervalle entre les signaux de vie"
        "Abstand der Lebenszeichen" "Tiempo entre latidos";
    failover()
        "The other server takes over by itself" "L’autre serveur prend le relais de lui-même"
        "Der andere Server übernimmt von selbst" "El otro servidor toma el relevo por sí solo";
    repairs()
        "Restarts before a server gives up" "Redémarrages avant qu’un serveur abandonne"
        "Neustarts, bevor ein Server aufgibt" "Reinicios antes de que un servidor desista";
    repairs_within()
        "Period in which restarts are counted" "Période de comptage des redémarrages"
        "Zeitraum, in dem Neustarts gezählt werden" "Periodo en el que se cuentan los reinicios";
    boot()
        "Start when the server starts" "Démarrer avec le serveur"
        "Mit dem Server starten" "Iniciar con el servidor";
    if_it_ran()
        "If it ran before" "Si elle fonctionnait avant"
        "Wenn sie vorher lief" "Si antes funcionaba";
    as_commanded()
        "As set on the command line" "Selon la ligne de commande"
        "Wie auf der Kommandozeile festgelegt" "Según la línea de comandos";
    start_failure()
        "If the start script fails" "Si le script de démarrage échoue"
        "Wenn das Startskript fehlschlägt" "Si falla el script de inicio";
    stop() "Stop" "Arrêter" "Stoppen" "Detener";
    hand_over()
        "The other server takes over" "L’autre serveur prend le relais"
        "Der andere Server übernimmt" "El otro servidor toma el relevo";
    go_on()
        "Log it and go on" "Le consigner et continuer"
        "Protokollieren und fortfahren" "Registrarlo y seguir";
    stop_limit()
        "Time limit of the stop script" "Durée maximale du script d’arrêt"
        "Zeitlimit des Stoppskripts" "Tiempo máximo del script de parada";
    yes() "Yes" "Oui" "Ja" "Sí";
    no() "No" "Non" "Nein" "No";
    time_range(least, most, unit)
        "From {least} to {most}. A number alone means {unit}."
        "De {least} à {most}. Un nombre seul est en {unit}."
        "Von {least} bis {most}. Eine Zahl allein gilt in {unit}."
        "De {least} a {most}. Un número solo se entiende en {unit}.";
}
