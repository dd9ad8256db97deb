//! The texts of the history pages.

crate::words::words! {
    // Headlines
    stopped_responding(node)
        "{node} stopped responding" "{node} a cessé de répondre"
        "{node} hat nicht mehr geantwortet" "{node} dejó de responder";
    failed(node)
        "{node} failed" "{node} est tombé en panne" "{node} ist ausgefallen" "{node} falló";
    unheard(one, other)
        "Heartbeats between {one} and {other} were lost"
        "Perte des heartbeats entre {one} et {other}"
        "Die Heartbeats zwischen {one} und {other} sind ausgefallen"
        "Se perdieron los latidos entre {one} y {other}";
    restarted_unexpectedly(node)
        "The Havre service restarted unexpectedly on {node}"
        "Le service Havre a redémarré de façon inattendue sur {node}"
        "Der Havre-Dienst wurde auf {node} unerwartet neu gestartet"
        "El servicio Havre se reinició de forma inesperada en {node}";
    ceased(node)
        "The application stopped on {node}" "L’application s’est arrêtée sur {node}"
        "Die Anwendung wurde auf {node} beendet" "La aplicación se detuvo en {node}";
    lease_lost(node)
        "{node} lost its lease to run the application"
        "{node} a perdu le bail qui l’autorise à exécuter l’application"
        "{node} hat die Lease für die Anwendung verloren"
        "{node} perdió la concesión para ejecutar la aplicación";
    replication_lost(node)
        "Replication from {node} to the other server was interrupted"
        "La réplication de {node} vers l’autre serveur a été interrompue"
        "Die Replikation von {node} zum anderen Server wurde unterbrochen"
        "Se interrumpió la replicación de {node} al otro servidor";
    split_brain()
        "Split brain: both servers ran the application independently"
        "Split-brain : les deux serveurs ont exécuté l’application séparément"
        "Split-Brain: Beide Server haben die Anwendung unabhängig voneinander ausgeführt"
        "Split-brain: ambos servidores ejecutaron la aplicación por separado";
    took_over(cause, node)
        "{cause}; {node} took over" "{cause} ; {node} a pris le relais"
        "{cause}; {node} hat übernommen" "{cause}; {node} tomó el relevo";
    commanded(deed, person)
        "{deed}, requested by {person}" "{deed}, à la demande de {person}"
        "{deed}, veranlasst von {person}" "{deed}, a petición de {person}";
    found(deed, what)
        "{deed} after a failed check: {what}"
        "{deed} après l’échec d’un contrôle : {what}"
        "{deed} nach fehlgeschlagener Prüfung: {what}"
        "{deed} tras fallar una comprobación: {what}";
    start(node) "Start on {node}" "Démarrage sur {node}" "Start auf {node}" "Arranque en {node}";
    start_with_data(node)
        "Start with the data on {node}" "Démarrage avec les données de {node}"
        "Start mit den Daten von {node}" "Arranque con los datos de {node}";
    stop(node) "Stop on {node}" "Arrêt sur {node}" "Stopp auf {node}" "Parada en {node}";
    forced_stop(node)
        "Forced stop on {node}" "Arrêt forcé sur {node}"
        "Erzwungener Stopp auf {node}" "Parada forzada en {node}";
    restart(node)
        "Restart on {node}" "Redémarrage sur {node}" "Neustart auf {node}" "Reinicio en {node}";
    reconfiguration(node)
        "Change of settings on {node}" "Modification des réglages sur {node}"
        "Änderung der Einstellungen auf {node}" "Cambio de ajustes en {node}";
    swap() "Switchover" "Basculement manuel" "Switchover" "Conmutación manual";
    drain(node)
        "Draining of {node}" "Drainage de {node}"
        "Abziehen der Clients von {node}" "Drenaje de {node}";
    return_to_service(node)
        "Return to service of {node}" "Remise en service de {node}"
        "Wiederinbetriebnahme von {node}" "Vuelta al servicio de {node}";
    reboot(node)
        "Reboot of {node}" "Redémarrage du serveur {node}"
        "Neustart des Servers {node}" "Reinicio del servidor {node}";

    // Consequences
    waited(span)
        "Users waited {span}." "Les utilisateurs ont attendu {span}."
        "Benutzer warteten {span}." "Los usuarios esperaron {span}.";
    waited_about(span)
        "Users waited about {span}." "Les utilisateurs ont attendu environ {span}."
        "Benutzer warteten etwa {span}." "Los usuarios esperaron aproximadamente {span}.";
    waited_at_least(span)
        "Users waited at least {span}." "Les utilisateurs ont attendu au moins {span}."
        "Benutzer warteten mindestens {span}." "Los usuarios esperaron al menos {span}.";
    down_since()
        "The application has been down since" "L’application est indisponible depuis le"
        "Die Anwendung ist nicht verfügbar seit dem"
        "La aplicación está fuera de servicio desde el";
    writes_paused(span)
        "Its writes were paused for up to {span}."
        "Ses écritures ont été suspendues pendant {span} au plus."
        "Ihre Schreibzugriffe waren bis zu {span} lang angehalten."
        "Sus escrituras estuvieron en pausa hasta {span}.";
    running_not_known()
        "The logs do not show whether the application kept running."
        "Les journaux n’indiquent pas si l’application a continué de fonctionner."
        "Die Protokolle zeigen nicht, ob die Anwendung weiterlief."
        "Los registros no indican si la aplicación siguió funcionando.";
    kept_running()
        "The application kept running." "L’application a continué de fonctionner."
        "Die Anwendung lief weiter." "La aplicación siguió funcionando.";
    ran_elsewhere()
        "The application kept running on another server."
        "L’application est restée en service sur un autre serveur."
        "Die Anwendung lief auf einem anderen Server weiter."
        "La aplicación siguió funcionando en otro servidor.";
    nothing_lost()
        "No acknowledged change was lost." "Aucune modification confirmée n’a été perdue."
        "Keine bestätigte Änderung ging verloren." "No se perdió ningún cambio confirmado.";
    loss_not_known()
        "The logs do not show whether changes were lost."
        "Les journaux n’indiquent pas si des modifications ont été perdues."
        "Die Protokolle zeigen nicht, ob Änderungen verloren gingen."
        "Los registros no indican si se perdieron cambios.";
    parted()
        "Split brain: both servers changed their data independently."
        "Split-brain : les deux serveurs ont modifié leurs données séparément."
        "Split-Brain: Beide Server haben ihre Daten unabhängig voneinander geändert."
        "Split-brain: ambos servidores modificaron sus datos por separado.";

    // Steps
    is_back(node)
        "The Havre service has started on {node}."
        "Le service Havre a démarré sur {node}."
        "Der Havre-Dienst wurde auf {node} gestartet."
        "El servicio Havre se ha iniciado en {node}.";
    settings_changed(node)
        "The settings have changed on {node}." "Les réglages ont changé sur {node}."
        "Die Einstellungen auf {node} wurden geändert." "Los ajustes han cambiado en {node}.";
    settings_loaded(node)
        "{node} has loaded the application’s settings."
        "{node} a chargé les réglages de l’application."
        "{node} hat die Einstellungen der Anwendung geladen."
        "{node} ha cargado los ajustes de la aplicación.";
    is_stopped(node)
        "{node} is stopped." "{node} est arrêté." "{node} ist gestoppt." "{node} está detenido.";
    is_ready(node)
        "{node} is ready to take over." "{node} est prêt à prendre le relais."
        "{node} ist bereit zu übernehmen." "{node} está listo para tomar el relevo.";
    now_runs(node)
        "{node} is running the application." "{node} exécute l’application."
        "{node} führt die Anwendung aus." "{node} ejecuta la aplicación.";
    goes_on_alone(node)
        "{node} continues standalone." "{node} continue en mode autonome."
        "{node} läuft im Einzelbetrieb weiter." "{node} continúa en modo autónomo.";
    hears(node, other, link)
        "{node} receives heartbeats from {other} (network “{link}”)."
        "{node} reçoit les heartbeats de {other} (réseau « {link} »)."
        "{node} empfängt Heartbeats von {other} (Netzwerk „{link}“)."
        "{node} recibe latidos de {other} (red «{link}»).";
    hears_not(node, other, link)
        "{node} no longer receives heartbeats from {other} (network “{link}”)."
        "{node} ne reçoit plus les heartbeats de {other} (réseau « {link} »)."
        "{node} empfängt keine Heartbeats mehr von {other} (Netzwerk „{link}“)."
        "{node} ya no recibe latidos de {other} (red «{link}»).";
    lease_given(node)
        "{node} obtains the lease to run the application."
        "{node} obtient le bail qui l’autorise à exécuter l’application."
        "{node} erhält die Lease für die Anwendung."
        "{node} obtiene la concesión para ejecutar la aplicación.";
    takes_address(node)
        "{node} brings up the virtual IP address." "{node} active l’adresse IP virtuelle."
        "{node} aktiviert die virtuelle IP-Adresse." "{node} activa la dirección IP virtual.";
    leaves_address(node)
        "{node} releases the virtual IP address." "{node} libère l’adresse IP virtuelle."
        "{node} gibt die virtuelle IP-Adresse frei." "{node} libera la dirección IP virtual.";
    starts_application(node)
        "{node} starts the application." "{node} démarre l’application."
        "{node} startet die Anwendung." "{node} arranca la aplicación.";
    stops_application(node)
        "{node} runs the application’s stop script."
        "{node} exécute le script d’arrêt de l’application."
        "{node} führt das Stoppskript der Anwendung aus."
        "{node} ejecuta el script de parada de la aplicación.";
    script_failed(script, node, outcome)
        "The script {script} failed on {node} ({outcome})."
        "Le script {script} a échoué sur {node} ({outcome})."
        "Das Skript {script} ist auf {node} fehlgeschlagen ({outcome})."
        "El script {script} ha fallado en {node} ({outcome}).";
    catches_up(node)
        "{node} starts resyncing." "{node} commence sa resynchronisation."
        "{node} beginnt mit der Resynchronisierung." "{node} inicia su resincronización.";
    copied(node, amount)
        "{node} has sent {amount}; the copies are in sync."
        "{node} a envoyé {amount} ; les copies sont synchronisées."
        "{node} hat {amount} übertragen; die Kopien sind synchron."
        "{node} ha enviado {amount}; las copias están sincronizadas.";
    takes_share(node, percent, group)
        "{node} serves {percent} % of clients ({group})."
        "{node} prend en charge {percent} % des clients ({group})."
        "{node} bedient {percent} % der Clients ({group})."
        "{node} atiende al {percent} % de los clientes ({group}).";
    quarantined_folders(node, place)
        "{node} quarantines its differing files in {place}."
        "{node} met ses fichiers divergents en quarantaine dans {place}."
        "{node} stellt seine abweichenden Dateien unter {place} in Quarantäne."
        "{node} pone sus archivos divergentes en cuarentena en {place}.";
    check_fails(check, node, detail)
        "The check {check} fails on {node}: {detail}"
        "Le contrôle {check} échoue sur {node} : {detail}"
        "Die Prüfung {check} schlägt auf {node} fehl: {detail}"
        "La comprobación {check} falla en {node}: {detail}";
    reports(node, given)
        "{node} reports: {given}" "{node} signale : {given}"
        "{node} meldet: {given}" "{node} informa: {given}";
    all_in_service()
        "All servers are in service." "Tous les serveurs sont en service."
        "Alle Server sind in Betrieb." "Todos los servidores están en servicio.";
    now() "Now" "Maintenant" "Jetzt" "Ahora";

    // Bars
    runs() "active" "actif" "aktiv" "activo";
    runs_alone() "standalone" "autonome" "Einzelbetrieb" "autónomo";
    ready() "standby" "en secours" "Standby" "en reserva";
    copies() "resyncing" "resynchronisation" "Resynchronisierung" "resincronizando";
    changes() "changing role" "changement de rôle" "Rollenwechsel" "cambio de rol";
    drains() "draining" "drainage" "Clients werden abgezogen" "drenando";
    waits() "waiting" "en attente" "wartet" "en espera";
    stopped() "stopped" "arrêté" "gestoppt" "detenido";
    silent() "not responding" "injoignable" "antwortet nicht" "no responde";
    not_known() "unknown" "inconnu" "unbekannt" "desconocido";
    not_to_scale() "not to scale" "échelle non respectée" "nicht maßstabsgetreu" "no está a escala";

    // Pages
    nothing_yet()
        "The logs show no incident" "Les journaux ne montrent aucun incident"
        "Die Protokolle zeigen keinen Vorfall" "Los registros no muestran ningún incidente";
    part_missing(node)
        "{node} is not responding, so its events are missing. They will appear when {node} is \
         back online."
        "{node} est injoignable : ses événements manquent. Ils apparaîtront à son retour."
        "{node} antwortet nicht, daher fehlen seine Ereignisse. Sie erscheinen, sobald {node} \
         wieder erreichbar ist."
        "{node} no responde, por lo que faltan sus eventos. Aparecerán cuando vuelva a estar \
         disponible.";
    clock_fast(node, span)
        "The clock of {node} is {span} ahead. The times shown are corrected."
        "L’horloge de {node} avance de {span}. Les heures affichées sont corrigées."
        "Die Uhr von {node} geht {span} vor. Die angezeigten Zeiten sind korrigiert."
        "El reloj de {node} va {span} adelantado. Las horas mostradas están corregidas.";
    clock_slow(node, span)
        "The clock of {node} is {span} behind. The times shown are corrected."
        "L’horloge de {node} retarde de {span}. Les heures affichées sont corrigées."
        "Die Uhr von {node} geht {span} nach. Die angezeigten Zeiten sind korrigiert."
        "El reloj de {node} va {span} atrasado. Las horas mostradas están corregidas.";
    clock_not_known(node)
        "{node} runs an older version of Havre, so its times are not corrected."
        "{node} exécute une ancienne version de Havre : ses heures ne sont pas corrigées."
        "Auf {node} läuft eine ältere Version von Havre; seine Zeiten sind daher nicht korrigiert."
        "{node} ejecuta una versión anterior de Havre, por lo que sus horas no están corregidas.";
    main_steps() "Main steps" "Étapes principales" "Wichtigste Schritte" "Pasos principales";
    everything() "Full log" "Journal complet" "Vollständiges Protokoll" "Registro completo";
    output_of_scripts()
        "Script output" "Sortie des scripts" "Skriptausgabe" "Salida de los scripts";
    incidents() "All incidents" "Tous les incidents" "Alle Vorfälle" "Todos los incidentes";
    search_the_log()
        "Search the log" "Rechercher dans le journal"
        "Protokoll durchsuchen" "Buscar en el registro";
    no_failure_since()
        "No failure since" "Aucune panne depuis le" "Kein Ausfall seit dem" "Ningún fallo desde el";
    log_of(module)
        "Log of {module}" "Journal de {module}" "Protokoll von {module}" "Registro de {module}";
    no_lines()
        "No matching lines." "Aucune ligne ne correspond."
        "Keine passenden Zeilen." "Ninguna línea coincide.";
    newest_first()
        "Newest first. C: critical, W: warning, E: event, S: script, I: detail."
        "Les plus récentes d’abord. C : critique, W : avertissement, E : événement, S : script, \
         I : détail."
        "Neueste zuerst. C: kritisch, W: Warnung, E: Ereignis, S: Skript, I: Detail."
        "Primero las más recientes. C: crítico, W: aviso, E: evento, S: script, I: detalle.";
    older() "Older lines" "Lignes plus anciennes" "Ältere Zeilen" "Líneas anteriores";
    from() "From" "Depuis le" "Ab" "Desde el";
    until() "Until" "Jusqu’au" "Bis" "Hasta el";
    containing() "Lines containing" "Lignes contenant" "Zeilen mit dem Text" "Líneas que contienen";
    only_scripts() "Scripts only" "Scripts uniquement" "Nur Skripte" "Únicamente scripts";
    server() "Server" "Serveur" "Server" "Servidor";
    all_servers() "All servers" "Tous les serveurs" "Alle Server" "Todos los servidores";
    level() "Level" "Niveau" "Stufe" "Nivel";
    all_levels() "All levels" "Tous les niveaux" "Alle Stufen" "Todos los niveles";
    from_events()
        "Events and above" "Événements et au-delà" "Ereignisse und höher" "Eventos y superiores";
    from_warnings()
        "Warnings and above" "Avertissements et au-delà"
        "Warnungen und höher" "Avisos y superiores";
    critical() "Critical only" "Critiques uniquement" "Nur kritische" "Únicamente críticos";
    download()
        "Download the matching lines" "Télécharger les lignes correspondantes"
        "Passende Zeilen herunterladen" "Descargar las líneas coincidentes";
    only_last_lines(count)
        "This file has only the last {count} lines. Choose an earlier end to get older lines."
        "Ce fichier ne contient que les {count} dernières lignes. Choisissez une fin antérieure \
         pour obtenir les précédentes."
        "Diese Datei enthält nur die letzten {count} Zeilen. Wählen Sie für ältere Zeilen ein \
         früheres Ende."
        "Este archivo contiene únicamente las últimas {count} líneas. Elija un final anterior \
         para obtener las demás.";
    search() "Search" "Rechercher" "Suchen" "Buscar";
    waited_after_return(span)
        "Interruption: at least {span}." "Interruption : au moins {span}."
        "Unterbrechung: mindestens {span}." "Interrupción: al menos {span}.";
}
