//! The words of the history.

crate::words::words! {
    // Headlines
    fell_silent(node)
        "{node} fell silent" "{node} a cessé de répondre"
        "{node} ist verstummt" "{node} dejó de responder";
    failed(node)
        "{node} failed" "{node} est tombé en panne" "{node} ist ausgefallen" "{node} falló";
    unheard(one, other)
        "Heartbeats between {one} and {other} were lost"
        "Les signaux de vie entre {one} et {other} ont été perdus"
        "Die Lebenszeichen zwischen {one} und {other} blieben aus"
        "Se perdieron las señales de vida entre {one} y {other}";
    began_anew(node)
        "Havre started anew on {node} without having been stopped"
        "Havre a redémarré sur {node} sans avoir été arrêté"
        "Havre ist auf {node} neu gestartet, ohne gestoppt worden zu sein"
        "Havre se reinició en {node} sin haber sido detenido";
    ceased(node)
        "The application stopped on {node}" "L’application s’est arrêtée sur {node}"
        "Die Anwendung wurde auf {node} beendet" "La aplicación se detuvo en {node}";
    lease_lost(node)
        "{node} lost the right to run the application"
        "{node} a perdu le droit d’exécuter l’application"
        "{node} hat das Recht verloren, die Anwendung auszuführen"
        "{node} perdió el derecho a ejecutar la aplicación";
    replication_lost(node)
        "Changes on {node} no longer reached the other server"
        "Les modifications de {node} n’atteignaient plus l’autre serveur"
        "Änderungen auf {node} erreichten den anderen Server nicht mehr"
        "Los cambios de {node} dejaron de llegar al otro servidor";
    split_brain()
        "Both servers had run the application separately"
        "Les deux serveurs avaient exécuté l’application séparément"
        "Beide Server hatten die Anwendung getrennt ausgeführt"
        "Ambos servidores habían ejecutado la aplicación por separado";
    took_over(cause, node)
        "{cause}; {node} took over" "{cause} ; {node} a pris le relais"
        "{cause}; {node} hat übernommen" "{cause}; {node} tomó el relevo";
    commanded(deed, person)
        "{deed}, ordered by {person}" "{deed}, à la demande de {person}"
        "{deed}, veranlasst von {person}" "{deed}, por orden de {person}";
    found(deed, what)
        "{deed} after a failed check: {what}"
        "{deed} après l’échec d’un contrôle : {what}"
        "{deed} nach fehlgeschlagener Prüfung: {what}"
        "{deed} tras fallar una comprobación: {what}";
    start(node) "Start on {node}" "Démarrage sur {node}" "Start auf {node}" "Arranque en {node}";
    start_with_data(node)
        "Start with the data of {node}" "Démarrage avec les données de {node}"
        "Start mit den Daten von {node}" "Arranque con los datos de {node}";
    stop(node) "Stop on {node}" "Arrêt sur {node}" "Stopp auf {node}" "Parada en {node}";
    forced_stop(node)
        "Forced stop on {node}" "Arrêt forcé sur {node}"
        "Erzwungener Stopp auf {node}" "Parada forzada en {node}";
    restart(node)
        "Restart on {node}" "Redémarrage sur {node}" "Neustart auf {node}" "Reinicio en {node}";
    swap() "Move" "Basculement" "Umzug" "Traslado";
    drain(node) "Emptying of {node}" "Délestage de {node}" "Leeren von {node}" "Vaciado de {node}";
    return_to_service(node)
        "Return of {node} to service" "Remise en service de {node}"
        "Rückkehr von {node} in den Betrieb" "Vuelta al servicio de {node}";
    reboot(node)
        "Reboot of the server {node}" "Redémarrage du serveur {node}"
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
    still_away()
        "The logs show no start of the application since."
        "Les journaux ne montrent aucun démarrage de l’application depuis."
        "Die Protokolle zeigen seither keinen Start der Anwendung."
        "Los registros no muestran ningún arranque de la aplicación desde entonces.";
    kept_running()
        "The application kept running." "L’application a continué de fonctionner."
        "Die Anwendung lief weiter." "La aplicación siguió funcionando.";
    ran_elsewhere()
        "The application kept running elsewhere."
        "L’application a continué de fonctionner ailleurs."
        "Die Anwendung lief anderswo weiter."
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
        "Both servers changed their data separately."
        "Les deux serveurs ont modifié leurs données séparément."
        "Beide Server haben ihre Daten getrennt geändert."
        "Ambos servidores modificaron sus datos por separado.";

    // Steps
    is_back(node)
        "Havre has started on {node}." "Havre a démarré sur {node}."
        "Havre ist auf {node} gestartet." "Havre ha arrancado en {node}.";
    is_stopped(node)
        "{node} is stopped." "{node} est arrêté." "{node} ist gestoppt." "{node} está detenido.";
    is_ready(node)
        "{node} is ready to take over." "{node} est prêt à prendre le relais."
        "{node} ist bereit zu übernehmen." "{node} está listo para tomar el relevo.";
    now_runs(node)
        "{node} runs the application." "{node} exécute l’application."
        "{node} führt die Anwendung aus." "{node} ejecuta la aplicación.";
    goes_on_alone(node)
        "{node} goes on alone." "{node} continue seul."
        "{node} macht allein weiter." "{node} sigue solo.";
    hears(node, other, link)
        "{node} hears {other} on the network “{link}”."
        "{node} entend {other} sur le réseau « {link} »."
        "{node} hört {other} im Netz „{link}“."
        "{node} oye a {other} en la red «{link}».";
    hears_not(node, other, link)
        "{node} no longer hears {other} on the network “{link}”."
        "{node} n’entend plus {other} sur le réseau « {link} »."
        "{node} hört {other} im Netz „{link}“ nicht mehr."
        "{node} ya no oye a {other} en la red «{link}».";
    lease_given(node)
        "{node} obtains the right to run the application."
        "{node} obtient le droit d’exécuter l’application."
        "{node} erhält das Recht, die Anwendung auszuführen."
        "{node} obtiene el derecho a ejecutar la aplicación.";
    takes_address(node)
        "{node} takes the users’ address." "{node} prend l’adresse des utilisateurs."
        "{node} übernimmt die Adresse für Benutzer." "{node} toma la dirección de los usuarios.";
    leaves_address(node)
        "{node} gives up the users’ address." "{node} libère l’adresse des utilisateurs."
        "{node} gibt die Adresse für Benutzer ab." "{node} libera la dirección de los usuarios.";
    starts_application(node)
        "{node} starts the application." "{node} démarre l’application."
        "{node} startet die Anwendung." "{node} arranca la aplicación.";
    stops_application(node)
        "{node} runs the script that stops the application."
        "{node} exécute le script d’arrêt de l’application."
        "{node} führt das Stoppskript der Anwendung aus."
        "{node} ejecuta el script de parada de la aplicación.";
    script_failed(script, node, outcome)
        "The script {script} has failed on {node} ({outcome})."
        "Le script {script} a échoué sur {node} ({outcome})."
        "Das Skript {script} ist auf {node} fehlgeschlagen ({outcome})."
        "El script {script} ha fallado en {node} ({outcome}).";
    catches_up(node)
        "{node} begins to bring its copy up to date." "{node} commence à mettre sa copie à jour."
        "{node} beginnt, seine Kopie zu aktualisieren." "{node} empieza a poner al día su copia.";
    copied(node, amount)
        "{node} has sent {amount}; both copies are equal."
        "{node} a envoyé {amount} ; les deux copies sont identiques."
        "{node} hat {amount} gesendet; beide Kopien sind gleich."
        "{node} ha enviado {amount}; ambas copias son iguales.";
    takes_share(node, percent, group)
        "{node} takes {percent} % of the clients ({group})."
        "{node} prend {percent} % des clients ({group})."
        "{node} übernimmt {percent} % der Clients ({group})."
        "{node} atiende al {percent} % de los clientes ({group}).";
    quarantined_folders(node, place)
        "{node} keeps its differing files in {place}."
        "{node} conserve ses fichiers divergents dans {place}."
        "{node} bewahrt seine abweichenden Dateien in {place} auf."
        "{node} guarda sus archivos divergentes en {place}.";
    check_fails(check, node, detail)
        "The check {check} fails on {node}: {detail}"
        "Le contrôle {check} échoue sur {node} : {detail}"
        "Die Prüfung {check} schlägt auf {node} fehl: {detail}"
        "La comprobación {check} falla en {node}: {detail}";
    reports(node, given)
        "{node} reports: {given}" "{node} signale : {given}"
        "{node} meldet: {given}" "{node} informa: {given}";
    all_in_service()
        "Every server is in service." "Tous les serveurs sont en service."
        "Alle Server sind in Betrieb." "Todos los servidores están en servicio.";
    now() "Now" "Maintenant" "Jetzt" "Ahora";

    // Bars
    runs() "runs" "actif" "läuft" "activo";
    runs_alone() "runs alone" "actif, seul" "läuft allein" "activo, solo";
    ready() "ready" "prêt" "bereit" "listo";
    copies() "copies" "copie" "kopiert" "copia";
    changes() "changes role" "change de rôle" "wechselt die Rolle" "cambia de rol";
    drains() "is emptied" "délesté" "wird geleert" "se vacía";
    waits() "waits" "attend" "wartet" "espera";
    stopped() "stopped" "arrêté" "gestoppt" "detenido";
    silent() "silent" "muet" "stumm" "sin respuesta";
    not_known() "not known" "inconnu" "unbekannt" "desconocido";
    not_to_scale() "not to scale" "pas à l’échelle" "nicht maßstäblich" "sin escala";

    // Pages
    nothing_yet()
        "The logs show no incident" "Les journaux ne montrent aucun incident"
        "Die Protokolle zeigen keinen Vorfall" "Los registros no muestran ningún incidente";
    part_missing(node)
        "{node} does not answer, so its part is missing. It is filled in when {node} is back."
        "{node} ne répond pas : sa partie manque. Elle sera ajoutée à son retour."
        "{node} antwortet nicht, daher fehlt sein Teil. Er wird ergänzt, sobald {node} zurück ist."
        "{node} no responde, así que falta su parte. Se completará cuando vuelva.";
    clock_fast(node, span)
        "The clock of {node} is {span} ahead; times here are corrected."
        "L’horloge de {node} avance de {span} ; les heures sont corrigées ici."
        "Die Uhr von {node} geht {span} vor; die Zeiten hier sind korrigiert."
        "El reloj de {node} adelanta {span}; aquí las horas están corregidas.";
    clock_slow(node, span)
        "The clock of {node} is {span} behind; times here are corrected."
        "L’horloge de {node} retarde de {span} ; les heures sont corrigées ici."
        "Die Uhr von {node} geht {span} nach; die Zeiten hier sind korrigiert."
        "El reloj de {node} atrasa {span}; aquí las horas están corregidas.";
    clock_not_known(node)
        "{node} has an earlier release of Havre; its times are not corrected."
        "{node} a une version antérieure de Havre ; ses heures ne sont pas corrigées."
        "{node} hat eine ältere Version von Havre; seine Zeiten sind nicht korrigiert."
        "{node} tiene una versión anterior de Havre; sus horas no están corregidas.";
    main_steps() "Main steps" "Étapes principales" "Wichtigste Schritte" "Pasos principales";
    everything() "Full log" "Journal complet" "Ganzes Protokoll" "Registro completo";
    output_of_scripts()
        "Output of scripts" "Sortie des scripts" "Ausgabe der Skripte" "Salida de los scripts";
    incidents() "All incidents" "Tous les incidents" "Alle Vorfälle" "Todos los incidentes";
    search_the_log()
        "Search the log" "Chercher dans le journal" "Protokoll durchsuchen" "Buscar en el registro";
    no_failure_since()
        "No failure since" "Aucune panne depuis le" "Kein Ausfall seit dem" "Ningún fallo desde el";
    log_of(module)
        "Log of {module}" "Journal de {module}" "Protokoll von {module}" "Registro de {module}";
    no_lines()
        "No line fits." "Aucune ligne ne correspond."
        "Keine Zeile passt." "Ninguna línea coincide.";
    newest_first()
        "Newest first. C: critical, W: warning, E: event, S: script, I: detail."
        "Les plus récentes d’abord. C : critique, W : avertissement, E : événement, S : script, I \
         : détail."
        "Neueste zuerst. C: kritisch, W: Warnung, E: Ereignis, S: Skript, I: Detail."
        "Primero las más recientes. C: crítico, W: aviso, E: evento, S: script, I: detalle.";
    older() "Older lines" "Lignes plus anciennes" "Ältere Zeilen" "Líneas anteriores";
    from() "From" "Depuis le" "Ab" "Desde el";
    until() "Until" "Jusqu’au" "Bis" "Hasta el";
    containing()
        "Lines that contain" "Lignes contenant" "Zeilen mit dem Text" "Líneas que contienen";
    only_scripts() "Only scripts" "Scripts seulement" "Nur Skripte" "Solo scripts";
    search() "Search" "Chercher" "Suchen" "Buscar";
    waited_after_return(span)
        "Users waited while it was away, which no log tells, and {span} more."
        "Les utilisateurs ont attendu pendant son absence, dont aucun journal ne donne la durée, \
         puis encore {span}."
        "Benutzer warteten, solange es fort war (wie lange, sagt kein Protokoll), und weitere \
         {span}."
        "Los usuarios esperaron durante su ausencia, cuya duración no consta, y {span} más.";
}
