//! The texts of an application's page and of the confirmation pages.

crate::words::words! {
    drill() "Drill" "Exercice" "Übung" "Simulacro";
    actions() "Actions" "Actions" "Aktionen" "Acciones";
    remove() "Remove…" "Retirer…" "Entfernen…" "Quitar…";
    more_actions()
        "Recovery actions" "Actions de dépannage"
        "Aktionen zur Fehlerbehebung" "Acciones de recuperación";
    move_to(node)
        "Switch over to {node}" "Basculer vers {node}" "Umschalten auf {node}" "Conmutar a {node}";
    restart(node)
        "Restart on {node}" "Redémarrer sur {node}" "Auf {node} neu starten" "Reiniciar en {node}";
    start(node) "Start on {node}" "Démarrer sur {node}" "Auf {node} starten" "Iniciar en {node}";
    start_all()
        "Start on all servers" "Démarrer sur tous les serveurs"
        "Auf allen Servern starten" "Iniciar en todos los servidores";
    stop(node) "Stop on {node}" "Arrêter sur {node}" "Auf {node} stoppen" "Detener en {node}";
    stop_all()
        "Stop on all servers" "Arrêter sur tous les serveurs"
        "Auf allen Servern stoppen" "Detener en todos los servidores";
    force_stop(node)
        "Force stop on {node}" "Forcer l’arrêt sur {node}"
        "Stopp auf {node} erzwingen" "Forzar la parada en {node}";
    copy_again(node)
        "Run a full resync of {node}" "Resynchroniser entièrement {node}"
        "{node} vollständig resynchronisieren" "Resincronizar {node} por completo";
    drain(node) "Drain {node}" "Drainer {node}" "Clients von {node} abziehen" "Drenar {node}";
    undrain(node)
        "Return {node} to service" "Remettre {node} en service"
        "{node} wieder in Betrieb nehmen" "Volver a poner {node} en servicio";
    moving(node)
        "The application stops, then starts on {node}. Users wait during the switchover. No data \
         is lost."
        "L’application s’arrête, puis démarre sur {node}. Le service est interrompu pendant le \
         basculement manuel. Aucune donnée n’est perdue."
        "Die Anwendung wird gestoppt und auf {node} gestartet. Während des Switchovers müssen \
         Benutzer warten. Es gehen keine Daten verloren."
        "La aplicación se detiene y se inicia en {node}. El servicio se interrumpe durante la \
         conmutación manual. No se pierden datos.";
    restarting(node)
        "The application restarts on {node}. Users wait during the restart."
        "L’application redémarre sur {node}. Le service est interrompu pendant le redémarrage."
        "Die Anwendung wird auf {node} neu gestartet. Währenddessen müssen Benutzer warten."
        "La aplicación se reinicia en {node}. El servicio se interrumpe durante el reinicio.";
    starting()
        "Havre assigns each server its role automatically. No data is lost."
        "Havre attribue automatiquement son rôle à chaque serveur. Aucune donnée n’est perdue."
        "Havre weist jedem Server automatisch seine Rolle zu. Es gehen keine Daten verloren."
        "Havre asigna automáticamente su rol a cada servidor. No se pierden datos.";
    away_until_started()
        "The application will be unavailable until you start it again."
        "L’application sera indisponible jusqu’à ce que vous la redémarriez."
        "Die Anwendung ist nicht verfügbar, bis Sie sie wieder starten."
        "La aplicación no estará disponible hasta que la vuelva a iniciar.";
    forcing()
        "Unsaved work may be lost." "Le travail non enregistré peut être perdu."
        "Nicht gespeicherte Arbeit kann verloren gehen." "El trabajo sin guardar puede perderse.";
    copying(node)
        "All data on {node} is compared with the primary and corrected. Failover is not possible \
         until the resync is complete, which can take hours for large amounts of data. Users are \
         not affected."
        "Toutes les données de {node} sont comparées à celles du primaire et corrigées. Aucun \
         basculement n’est possible avant la fin de la resynchronisation, qui peut prendre des \
         heures pour de gros volumes. Le service n’est pas interrompu."
        "Alle Daten auf {node} werden mit dem Primärserver verglichen und korrigiert. Bis zum \
         Ende der Resynchronisierung ist kein Failover möglich; bei großen Datenmengen kann das \
         Stunden dauern. Benutzer können weiterarbeiten."
        "Todos los datos de {node} se comparan con los del primario y se corrigen. No habrá \
         conmutación por error hasta que termine la resincronización, que puede tardar horas si \
         hay muchos datos. El servicio no se interrumpe.";
    draining(node)
        "New clients go to the other servers. Existing connections stay on {node} until they \
         close."
        "Les nouveaux clients sont dirigés vers les autres serveurs. Les connexions en cours \
         restent sur {node} jusqu’à leur fermeture."
        "Neue Clients werden auf die anderen Server verteilt. Bestehende Verbindungen bleiben bis \
         zu ihrem Ende auf {node}."
        "Los clientes nuevos se dirigen a los demás servidores. Las conexiones abiertas siguen en \
         {node} hasta que se cierren.";
    undraining(node)
        "{node} accepts its share of new clients again."
        "{node} reçoit de nouveau sa part des nouveaux clients."
        "{node} nimmt wieder seinen Anteil der neuen Clients an."
        "{node} vuelve a recibir su parte de los clientes nuevos.";
    other_takes_over(other, node)
        "{other} takes over, and users wait during the failover. The application is not protected \
         until you start it on {node} again."
        "{other} prend le relais ; le service est interrompu pendant le basculement. \
         L’application reste sans protection jusqu’à ce que vous la redémarriez sur {node}."
        "{other} übernimmt; während des Failovers müssen Benutzer warten. Die Anwendung ist nicht \
         geschützt, bis Sie sie auf {node} wieder starten."
        "{other} toma el relevo; el servicio se interrumpe durante la conmutación. La aplicación \
         queda sin protección hasta que la vuelva a iniciar en {node}.";
    other_may_not(other)
        "{other} might not take over, which would leave the application unavailable. It is safer \
         to switch over first."
        "{other} risque de ne pas prendre le relais : l’application serait alors indisponible. \
         Mieux vaut basculer d’abord."
        "{other} übernimmt möglicherweise nicht; die Anwendung wäre dann nicht verfügbar. \
         Schalten Sie besser zuerst um."
        "Es posible que {other} no tome el relevo y la aplicación quede fuera de servicio. Es más \
         seguro conmutar antes.";
    unnoticed(node)
        "Users are not affected, but {node} cannot take over until you start the application \
         there again."
        "Le service n’est pas interrompu, mais {node} ne pourra pas prendre le relais tant que \
         vous n’y aurez pas redémarré l’application."
        "Benutzer sind nicht betroffen, aber {node} kann erst wieder übernehmen, wenn Sie die \
         Anwendung dort starten."
        "Los usuarios no se ven afectados, pero {node} no podrá tomar el relevo hasta que vuelva \
         a iniciar allí la aplicación.";
    others_go_on(node)
        "The application keeps running on the remaining servers. Users connected to {node} must \
         reconnect."
        "L’application reste en service sur les serveurs restants. Les utilisateurs connectés à \
         {node} devront se reconnecter."
        "Die Anwendung läuft auf den übrigen Servern weiter. Mit {node} verbundene Benutzer \
         müssen sich neu verbinden."
        "La aplicación sigue en servicio en los servidores restantes. Los usuarios conectados a \
         {node} tendrán que reconectarse.";
    question(module, action)
        "{module}: {action}?" "{module} : {action} ?" "{module}: {action}?" "{module}: ¿{action}?";
    waited(spans)
        "Recent interruptions: {spans}." "Dernières interruptions : {spans}."
        "Letzte Unterbrechungen: {spans}." "Últimas interrupciones: {spans}.";
    change_nothing() "Cancel" "Annuler" "Abbrechen" "Cancelar";
    has_changed()
        "The situation has changed since this page was loaded, so nothing was done. Check the \
         overview and try again."
        "La situation a changé depuis l’affichage de cette page : aucune action n’a été \
         effectuée. Consultez la vue d’ensemble, puis réessayez."
        "Der Zustand hat sich seit dem Laden dieser Seite geändert; die Aktion wurde nicht \
         ausgeführt. Prüfen Sie die Übersicht und versuchen Sie es erneut."
        "La situación ha cambiado desde que se cargó esta página, por lo que no se ha hecho nada. \
         Consulte el resumen y vuelva a intentarlo.";
    does_not_answer(node)
        "Not possible: {node} is not responding." "Impossible : {node} est injoignable."
        "Nicht möglich: {node} antwortet nicht." "No es posible: {node} no responde.";
    not_done(node, why)
        "The action failed on {node}: {why}" "L’action a échoué sur {node} : {why}"
        "Die Aktion ist auf {node} fehlgeschlagen: {why}" "La acción ha fallado en {node}: {why}";
    watched() "Monitoring" "Surveillance" "Überwachung" "Supervisión";
    process(name) "Process {name}" "Processus {name}" "Prozess {name}" "Proceso {name}";
    heartbeats(name)
        "Heartbeat ({name})" "Heartbeat ({name})" "Heartbeat ({name})" "Latido ({name})";
    port(name) "TCP port ({name})" "Port TCP ({name})" "TCP-Port ({name})" "Puerto TCP ({name})";
    network_interface(name)
        "Network interface ({name})" "Interface réseau ({name})"
        "Netzwerkschnittstelle ({name})" "Interfaz de red ({name})";
    address(name) "IP address {name}" "Adresse IP {name}" "IP-Adresse {name}" "Dirección IP {name}";
    ping(name) "Ping ({name})" "Ping ({name})" "Ping ({name})" "Ping ({name})";
    service(name) "Service {name}" "Service {name}" "Dienst {name}" "Servicio {name}";
    module(name) "Application {name}" "Application {name}" "Anwendung {name}" "Aplicación {name}";
    custom(name) "Check {name}" "Contrôle {name}" "Prüfung {name}" "Comprobación {name}";
    witness() "Witness" "Témoin" "Witness" "Testigo";
    in_order() "OK" "OK" "OK" "OK";
    no_answer() "not responding" "injoignable" "antwortet nicht" "no responde";
    not_known() "unknown" "inconnu" "unbekannt" "desconocido";
    fails_since() "failing since" "en échec depuis le" "gestört seit" "falla desde el";
    not_watched()
        "not currently monitored" "non surveillé actuellement"
        "derzeit nicht überwacht" "sin supervisar actualmente";
    maintenance() "Maintenance" "Maintenance" "Wartung" "Mantenimiento";
    maintenance_is()
        "During maintenance, Havre does not monitor or restart the application. Replication \
         continues. Maintenance ends automatically."
        "Pendant la maintenance, Havre ne surveille pas l’application et ne la redémarre pas. La \
         réplication continue. La maintenance se termine automatiquement."
        "Während der Wartung überwacht Havre die Anwendung nicht und startet sie nicht neu. Die \
         Replikation läuft weiter. Die Wartung endet automatisch."
        "Durante el mantenimiento, Havre no supervisa ni reinicia la aplicación. La replicación \
         continúa. El mantenimiento termina automáticamente.";
    no_takeover()
        "Also disable automatic failover (the application will not be protected)"
        "Désactiver aussi le basculement automatique (l’application ne sera plus protégée)"
        "Auch das automatische Failover deaktivieren (die Anwendung ist dann nicht geschützt)"
        "Desactivar también la conmutación por error automática (la aplicación quedará sin \
         protección)";
    duration() "Duration" "Durée" "Dauer" "Duración";
    begin_maintenance()
        "Start maintenance" "Démarrer la maintenance" "Wartung starten" "Iniciar el mantenimiento";
    end_maintenance()
        "End maintenance now" "Terminer la maintenance"
        "Wartung jetzt beenden" "Terminar el mantenimiento";
    paused_until(node)
        "{node} is in maintenance until" "{node} est en maintenance jusqu’au"
        "{node} ist in Wartung bis" "{node} está en mantenimiento hasta el";
    paused_for_ever(node)
        "Checks or automatic failover are disabled on {node} with no end time."
        "Des contrôles ou le basculement automatique sont désactivés sur {node} sans limite de \
         durée."
        "Auf {node} sind Prüfungen oder das automatische Failover unbefristet deaktiviert."
        "En {node}, las comprobaciones o la conmutación por error están desactivadas sin límite \
         de tiempo.";
    still_stopping(node)
        "The stop on {node} was not confirmed, so the resync has not started. Check the overview."
        "L’arrêt sur {node} n’a pas été confirmé : la resynchronisation n’a pas démarré. \
         Consultez la vue d’ensemble."
        "Der Stopp auf {node} wurde nicht bestätigt; die Resynchronisierung wurde daher nicht \
         gestartet. Prüfen Sie die Übersicht."
        "No se ha confirmado la parada en {node}, por lo que la resincronización no se ha \
         iniciado. Consulte el resumen.";
    choose_data()
        "Choose which data to keep…" "Choisir les données à conserver…"
        "Zu behaltende Daten wählen…" "Elegir qué datos conservar…";
    last_resort()
        "Last resort: run with the available data…"
        "Dernier recours : utiliser les données disponibles…"
        "Notlösung: mit den vorhandenen Daten starten…"
        "Último recurso: usar los datos disponibles…";
}
