//! The texts of drills and their reports.

use super::{
    DrillWeekday,
    record::{DrillOmission, DrillRecord, DrillStepKind},
};
use crate::words::{Language, words};

pub(super) fn step(l: Language, drill: &DrillRecord, kind: DrillStepKind) -> String {
    let (primary, secondary) = (&drill.primary, &drill.secondary);
    match kind {
        DrillStepKind::Begin => is_ready(l),
        DrillStepKind::Verify => verify(l),
        DrillStepKind::RestorePoint => restore_point(l),
        DrillStepKind::SwitchOver => switch_over(l, secondary),
        DrillStepKind::Checkers => checkers(l, secondary),
        DrillStepKind::SwitchBack => switch_back(l, primary),
        DrillStepKind::Kill => kill(l, primary),
        DrillStepKind::Isolate => isolate(l, primary),
        DrillStepKind::Alarms => alarms(l),
        DrillStepKind::End => is_back(l),
    }
}

pub(super) fn omission(l: Language, why: DrillOmission) -> String {
    match why {
        DrillOmission::NotRequested => not_requested(l),
        DrillOmission::EarlierFailure => earlier_failure(l),
        DrillOmission::NoData => no_data(l),
        DrillOmission::NoChecker => no_checker(l),
        DrillOmission::TakenBack => taken_back(l),
        DrillOmission::NoWitness => no_witness(l),
        DrillOmission::OtherModules => other_modules(l),
        DrillOmission::NoReceiver => no_receiver(l),
        DrillOmission::RestartLimit => restart_limit(l),
        DrillOmission::Unsupported => unsupported(l),
    }
}

pub(super) fn weekday(l: Language, day: DrillWeekday) -> String {
    weekdays(l).split(' ').nth(day as usize).unwrap_or_default().to_owned()
}

words! {
    title(name) "Drill of {name}" "Exercice de {name}" "Übung für {name}" "Simulacro de {name}";
    report_title(name)
        "Failover drill of {name}" "Exercice de basculement de {name}"
        "Failover-Übung für {name}" "Simulacro de conmutación de {name}";
    explanation()
        "A drill proves that both servers can run the application. It switches the application \
         over and back, tests the alarms, and writes a report."
        "Un exercice prouve que les deux serveurs peuvent exécuter l’application. Il la bascule \
         dans les deux sens, teste les alarmes et rédige un rapport."
        "Eine Übung weist nach, dass beide Server die Anwendung ausführen können. Sie schaltet \
         die Anwendung hin und zurück, testet die Alarme und erstellt einen Bericht."
        "Un simulacro demuestra que ambos servidores pueden ejecutar la aplicación. La conmuta \
         en ambos sentidos, prueba las alarmas y genera un informe.";
    about(cluster, time, by)
        "Cluster {cluster}, {time}, started by {by}"
        "Cluster {cluster}, {time}, lancé par {by}"
        "Cluster {cluster}, {time}, gestartet von {by}"
        "Clúster {cluster}, {time}, iniciado por {by}";
    none_yet()
        "No drill has run yet." "Aucun exercice n’a encore eu lieu."
        "Es gab noch keine Übung." "Aún no se ha hecho ningún simulacro.";
    is_running()
        "The drill is running." "L’exercice est en cours."
        "Die Übung läuft." "El simulacro está en curso.";
    has_passed()
        "The drill has passed." "L’exercice a réussi."
        "Die Übung ist bestanden." "El simulacro se ha superado.";
    has_failed()
        "The drill has failed." "L’exercice a échoué."
        "Die Übung ist fehlgeschlagen." "El simulacro ha fallado.";
    is_claimed(by)
        "{by} has begun a drill or a change of the settings. Try again in 30 s."
        "{by} a lancé un exercice ou une modification des réglages. Réessayez dans 30 s."
        "{by} hat eine Übung oder eine Änderung begonnen. Versuchen Sie es in 30 s erneut."
        "{by} ha iniciado un simulacro o un cambio de ajustes. Reinténtelo dentro de 30 s.";
    was_interrupted(node)
        "The drill was interrupted, because {node} is not responding."
        "L’exercice a été interrompu, car {node} ne répond pas."
        "Die Übung wurde unterbrochen, weil {node} nicht antwortet."
        "El simulacro se interrumpió porque {node} no responde.";
    already_running()
        "A drill of this application is already running."
        "Un exercice de cette application est déjà en cours."
        "Für diese Anwendung läuft bereits eine Übung."
        "Ya hay un simulacro de esta aplicación en curso.";
    only_mirrors()
        "Only a mirror can have a drill." "Seul un miroir peut faire l’objet d’un exercice."
        "Übungen gibt es nur für Spiegel." "Un simulacro requiere un espejo.";
    not_protected(why)
        "A drill needs a protected application. {why}"
        "Un exercice exige une application protégée. {why}"
        "Eine Übung setzt eine geschützte Anwendung voraus. {why}"
        "Un simulacro requiere una aplicación protegida. {why}";
    elsewhere(nodes)
        "Begin the drill on one of the application’s servers: {nodes}."
        "Lancez l’exercice sur l’un des serveurs de l’application : {nodes}."
        "Starten Sie die Übung auf einem Server der Anwendung: {nodes}."
        "Inicie el simulacro en uno de los servidores de la aplicación: {nodes}.";
    in_maintenance()
        "The checks are switched off. End the maintenance first."
        "Les contrôles sont désactivés. Terminez d’abord la maintenance."
        "Die Prüfungen sind abgeschaltet. Beenden Sie zuerst die Wartung."
        "Las comprobaciones están desactivadas. Termine primero el mantenimiento.";
    restore_point()
        "Make a restore point, read it back and compare it"
        "Créer un point de restauration, le relire et le comparer"
        "Einen Wiederherstellungspunkt erstellen, zurücklesen und vergleichen"
        "Crear un punto de restauración, releerlo y compararlo";
    tried_heading() "What was tried" "Ce qui a été testé" "Was getestet wurde" "Qué se probó";
    not_tried_heading()
        "What was not tried" "Ce qui n’a pas été testé"
        "Was nicht getestet wurde" "Qué no se probó";
    never_tried()
        "Power cuts, disk failures, and the work of real users with the application"
        "Coupures de courant, pannes de disque et travail de vrais utilisateurs dans \
         l’application"
        "Stromausfälle, Plattenausfälle und die Arbeit echter Benutzer mit der Anwendung"
        "Cortes de corriente, fallos de disco y el trabajo de usuarios reales con la aplicación";
    step_heading() "Step" "Étape" "Schritt" "Paso";
    result() "Result" "Résultat" "Ergebnis" "Resultado";
    outage() "Outage" "Interruption" "Ausfall" "Interrupción";
    outage_was(span)
        ", outage {span}" ", interruption de {span}"
        ", Ausfall {span}" ", interrupción de {span}";
    outage_is()
        "An outage lasts from the command or fault until a server has started the application. \
         After a fault, switching back causes one more outage."
        "Une interruption va de la commande ou de la panne jusqu’au démarrage de l’application \
         sur un serveur. Après une panne, le retour en cause une de plus."
        "Ein Ausfall dauert vom Befehl oder Fehler, bis ein Server die Anwendung gestartet hat. \
         Nach einem Fehler verursacht das Zurückschalten einen weiteren Ausfall."
        "Una interrupción dura desde la orden o el fallo hasta que un servidor inicia la \
         aplicación. Tras un fallo, la vuelta causa una interrupción más.";
    pending() "to come" "à venir" "ausstehend" "pendiente";
    passed() "passed" "réussi" "bestanden" "superado";
    failed() "FAILED" "ÉCHEC" "FEHLGESCHLAGEN" "FALLIDO";
    not_tried() "not tried" "non testé" "nicht getestet" "no probado";
    is_ready()
        "Both servers are ready and in sync" "Les deux serveurs sont prêts et synchronisés"
        "Beide Server sind bereit und synchron" "Ambos servidores están listos y sincronizados";
    verify()
        "Compare the two copies of the data" "Comparer les deux copies des données"
        "Die beiden Kopien der Daten vergleichen" "Comparar las dos copias de los datos";
    switch_over(node)
        "Switch over to {node}" "Basculer vers {node}"
        "Auf {node} umschalten" "Conmutar a {node}";
    checkers(node)
        "Check the application on {node}" "Contrôler l’application sur {node}"
        "Die Anwendung auf {node} prüfen" "Comprobar la aplicación en {node}";
    switch_back(node)
        "Switch back to {node}" "Revenir sur {node}"
        "Auf {node} zurückschalten" "Volver a {node}";
    kill(node)
        "Kill the application on {node}" "Tuer l’application sur {node}"
        "Die Anwendung auf {node} hart beenden" "Matar la aplicación en {node}";
    isolate(node)
        "Isolate {node}, which causes a failover"
        "Isoler {node}, ce qui provoque un basculement"
        "{node} isolieren, was einen Failover auslöst"
        "Aislar {node}, lo que provoca una conmutación";
    alarms()
        "Send a test alarm from every server"
        "Envoyer une alarme de test depuis chaque serveur"
        "Von jedem Server einen Testalarm senden"
        "Enviar una alarma de prueba desde cada servidor";
    is_back()
        "The application runs and the copies are in sync"
        "L’application fonctionne et les copies sont synchronisées"
        "Die Anwendung läuft und die Kopien sind synchron"
        "La aplicación funciona y las copias están sincronizadas";
    not_requested() "not requested" "non demandé" "nicht angefordert" "no solicitado";
    earlier_failure()
        "an earlier step failed" "une étape précédente a échoué"
        "ein früherer Schritt ist fehlgeschlagen" "falló un paso anterior";
    no_data()
        "no data is replicated" "aucune donnée n’est répliquée"
        "es werden keine Daten repliziert" "no se replican datos";
    no_checker()
        "no checker watches the application" "aucun contrôle ne surveille l’application"
        "keine Prüfung überwacht die Anwendung" "ninguna comprobación vigila la aplicación";
    taken_back()
        "the preferred server took the application back first"
        "le serveur préféré a repris l’application avant"
        "der bevorzugte Server hat die Anwendung vorher zurückgeholt"
        "el servidor preferido recuperó antes la aplicación";
    no_witness()
        "without a witness, both servers would run the application"
        "sans témoin, les deux serveurs exécuteraient l’application"
        "ohne Zeugen würden beide Server die Anwendung ausführen"
        "sin testigo, ambos servidores ejecutarían la aplicación";
    other_modules()
        "it would affect the server’s other applications"
        "cela toucherait les autres applications du serveur"
        "es würde die anderen Anwendungen des Servers treffen"
        "afectaría a las demás aplicaciones del servidor";
    no_receiver()
        "no receiver of alarms is set up" "aucun destinataire d’alarmes n’est configuré"
        "es ist kein Alarmempfänger eingerichtet" "no hay ningún destinatario de alarmas";
    restart_limit()
        "the application was restarted recently, which counts towards its restart limit"
        "l’application a été redémarrée récemment, ce qui compte dans sa limite de redémarrages"
        "die Anwendung wurde kürzlich neu gestartet, was auf ihr Neustartlimit angerechnet wird"
        "la aplicación se reinició hace poco, lo que cuenta para su límite de reinicios";
    unsupported()
        "the server’s system or release cannot do this"
        "le système ou la version du serveur ne le permet pas"
        "das System oder die Version des Servers kann das nicht"
        "el sistema o la versión del servidor no lo permite";
    month(time)
        "The 30 days before {time}" "Les 30 jours avant le {time}"
        "Die 30 Tage vor dem {time}" "Los 30 días anteriores al {time}";
    incidents(count)
        "Incidents in the logs, apart from this drill: {count}"
        "Incidents dans les journaux, hors cet exercice : {count}"
        "Vorfälle in den Protokollen, ohne diese Übung: {count}"
        "Incidentes en los registros, sin contar este simulacro: {count}";
    more_incidents()
        "The console’s history lists the earlier incidents."
        "L’historique de la console liste les incidents antérieurs."
        "Der Verlauf der Konsole nennt die früheren Vorfälle."
        "El historial de la consola muestra los incidentes anteriores.";
    download()
        "Download the report" "Télécharger le rapport"
        "Bericht herunterladen" "Descargar el informe";
    begin() "Begin a drill" "Lancer un exercice" "Übung starten" "Iniciar un simulacro";
    also_kill()
        "Also kill the application" "Tuer aussi l’application"
        "Die Anwendung auch hart beenden" "Matar también la aplicación";
    also_isolate()
        "Also isolate the primary server" "Isoler aussi le serveur primaire"
        "Auch den primären Server isolieren" "Aislar también el servidor primario";
    interrupts()
        "I accept that the drill interrupts the application’s users at least twice."
        "J’accepte que l’exercice interrompe les utilisateurs de l’application au moins deux \
         fois."
        "Ich akzeptiere, dass die Übung die Benutzer der Anwendung mindestens zweimal \
         unterbricht."
        "Acepto que el simulacro interrumpa a los usuarios de la aplicación al menos dos veces.";
    schedule() "Schedule" "Planification" "Zeitplan" "Programación";
    next()
        "The next scheduled drill:" "Prochain exercice planifié :"
        "Nächste geplante Übung:" "Próximo simulacro programado:";
    weeks()
        "Weeks between two drills (0 for none)"
        "Semaines entre deux exercices (0 pour aucun)"
        "Wochen zwischen zwei Übungen (0 für keine)"
        "Semanas entre dos simulacros (0 para ninguno)";
    day() "Day (UTC)" "Jour (UTC)" "Tag (UTC)" "Día (UTC)";
    hour() "Hour (UTC)" "Heure (UTC)" "Stunde (UTC)" "Hora (UTC)";
    save_schedule()
        "Save the schedule" "Enregistrer la planification"
        "Zeitplan speichern" "Guardar la programación";
    weekdays()
        "Monday Tuesday Wednesday Thursday Friday Saturday Sunday"
        "lundi mardi mercredi jeudi vendredi samedi dimanche"
        "Montag Dienstag Mittwoch Donnerstag Freitag Samstag Sonntag"
        "lunes martes miércoles jueves viernes sábado domingo";
}
