//! The texts for the causes of verdicts. Each cause is followed by its remedy.

use crate::words::words;

words! {
    pair(primary, secondary)
        "Running on {primary}. If that server fails, {secondary} takes over with the same data."
        "En service sur {primary}. Si ce serveur tombe en panne, {secondary} prend le relais avec \
         les mêmes données."
        "Läuft auf {primary}. Fällt dieser Server aus, übernimmt {secondary} mit denselben Daten."
        "En ejecución en {primary}. Si ese servidor falla, {secondary} toma el relevo con los \
         mismos datos.";
    farm(count)
        "{count} servers share the load. If one fails, the others take over its clients."
        "{count} serveurs se répartissent la charge. Si l’un tombe en panne, les autres \
         reprennent ses clients."
        "{count} Server teilen sich die Last. Fällt einer aus, übernehmen die anderen seine \
         Clients."
        "{count} servidores se reparten la carga. Si uno falla, los demás asumen sus clientes.";
    two_primaries()
        "Split brain: the servers have lost each other’s heartbeats, and their data is diverging."
        "Split-brain : les serveurs n’échangent plus de heartbeats et leurs données divergent."
        "Split-Brain: Die Server empfangen keine Heartbeats mehr voneinander, und ihre Daten \
         laufen auseinander."
        "Split-brain: los servidores ya no intercambian latidos y sus datos están divergiendo.";
    stop_one()
        "Choose which server keeps running and stop the other one. Then repair the network \
         between them."
        "Choisissez le serveur qui reste en service et arrêtez l’autre. Réparez ensuite le réseau \
         entre les deux."
        "Wählen Sie, welcher Server weiterlaufen soll, und stoppen Sie den anderen. Reparieren \
         Sie dann das Netzwerk zwischen beiden."
        "Elija qué servidor sigue en servicio y detenga el otro. Después, repare la red entre \
         ambos.";
    nobody_answers()
        "None of the application’s servers is responding."
        "Aucun serveur de l’application ne répond."
        "Kein Server der Anwendung antwortet."
        "Ningún servidor de la aplicación responde.";
    look_at_servers()
        "Check their power and network, and that the havre service is running."
        "Vérifiez leur alimentation et leur réseau, et assurez-vous que le service havre est \
         démarré."
        "Prüfen Sie Stromversorgung und Netzwerk und ob der Dienst havre läuft."
        "Compruebe su alimentación y su red, y que el servicio havre esté en ejecución.";
    says(node, state)
        "{node} reports the state {state}." "{node} signale l’état {state}."
        "{node} meldet den Zustand {state}." "{node} notifica el estado {state}.";
    contradiction()
        "These states are incompatible." "Ces états sont incompatibles."
        "Diese Zustände widersprechen sich." "Estos estados son incompatibles.";
    first_start()
        "Havre does not know yet which server has the correct data."
        "Havre ne sait pas encore quel serveur a les bonnes données."
        "Havre weiß noch nicht, welcher Server die richtigen Daten hat."
        "Havre aún no sabe qué servidor tiene los datos correctos.";
    choose_first()
        "Choose the server with the correct data. Its data will replace the other server’s."
        "Choisissez le serveur qui a les bonnes données. Elles remplaceront celles de l’autre \
         serveur."
        "Wählen Sie den Server mit den richtigen Daten. Sie ersetzen die Daten des anderen \
         Servers."
        "Elija el servidor con los datos correctos. Sustituirán a los del otro servidor.";
    diverged()
        "Split brain: each server ran the application without the other. Havre cannot tell which \
         changes you need."
        "Split-brain : chaque serveur a exécuté l’application sans l’autre. Havre ne peut pas \
         savoir quelles modifications conserver."
        "Split-Brain: Jeder Server hat die Anwendung ohne den anderen ausgeführt. Havre kann \
         nicht entscheiden, welche Änderungen Sie brauchen."
        "Split-brain: cada servidor ha ejecutado la aplicación sin el otro. Havre no puede saber \
         qué cambios hay que conservar.";
    choose()
        "Choose the server whose data you want to keep. Files that differ on the other server \
         will be quarantined."
        "Choisissez le serveur dont vous voulez conserver les données. Les fichiers divergents de \
         l’autre serveur seront mis en quarantaine."
        "Wählen Sie den Server, dessen Daten Sie behalten möchten. Abweichende Dateien des \
         anderen Servers kommen in Quarantäne."
        "Elija el servidor cuyos datos desea conservar. Los archivos divergentes del otro \
         servidor se pondrán en cuarentena.";
    all_stopped()
        "It is stopped on every server." "Elle est arrêtée sur tous les serveurs."
        "Sie ist auf allen Servern gestoppt." "Está detenida en todos los servidores.";
    being_restored()
        "Its data are being restored from a restore point."
        "Ses données sont en cours de restauration depuis un point de restauration."
        "Ihre Daten werden aus einem Wiederherstellungspunkt wiederhergestellt."
        "Sus datos se están restaurando desde un punto de restauración.";
    half_restored()
        "A restore was interrupted after it had begun to replace the files."
        "Une restauration a été interrompue après avoir commencé à remplacer les fichiers."
        "Eine Wiederherstellung wurde unterbrochen, nachdem das Ersetzen der Dateien begonnen \
         hatte."
        "Una restauración se interrumpió después de empezar a sustituir los archivos.";
    resume()
        "Make sure that the application is started on both servers. It then runs on the former \
         data, or Havre resumes the restore. If nothing happens, the command log says why."
        "Vérifiez que l’application est démarrée sur les deux serveurs. Elle utilisera les \
         anciennes données, ou Havre reprendra la restauration. Si rien ne se passe, le journal \
         des commandes en donne la raison."
        "Stellen Sie sicher, dass die Anwendung auf beiden Servern gestartet ist. Sie läuft dann \
         mit den bisherigen Daten, oder Havre setzt die Wiederherstellung fort. Geschieht \
         nichts, nennt das Befehlsprotokoll den Grund."
        "Compruebe que la aplicación está iniciada en ambos servidores. Usará los datos \
         anteriores, o Havre reanudará la restauración. Si no ocurre nada, el registro de \
         comandos indica el motivo.";
    await_restore()
        "Do not start it. It starts by itself when the restore has ended."
        "Ne la démarrez pas. Elle démarrera d’elle-même à la fin de la restauration."
        "Starten Sie sie nicht. Sie startet von selbst, wenn die Wiederherstellung beendet ist."
        "No la inicie. Se iniciará sola cuando termine la restauración.";
    start_all()
        "Start it on all servers." "Démarrez-la sur tous les serveurs."
        "Starten Sie sie auf allen Servern." "Iníciela en todos los servidores.";
    stopped(node)
        "The application is stopped on {node}." "L’application est arrêtée sur {node}."
        "Die Anwendung ist auf {node} gestoppt." "La aplicación está detenida en {node}.";
    start_on(node)
        "Start it on {node}." "Démarrez-la sur {node}."
        "Starten Sie sie auf {node}." "Iníciela en {node}.";
    gave_up(node, reason)
        "Havre stopped the application on {node} after a failure ({reason})."
        "Havre a arrêté l’application sur {node} après une panne ({reason})."
        "Havre hat die Anwendung auf {node} nach einem Fehler gestoppt ({reason})."
        "Havre detuvo la aplicación en {node} tras un fallo ({reason}).";
    start_failed(script, node)
        "The script {script} failed on {node}." "Le script {script} a échoué sur {node}."
        "Das Skript {script} ist auf {node} fehlgeschlagen." "El script {script} falló en {node}.";
    did_not_last(node)
        "No checker has seen the application keep running after a start on {node}."
        "Aucun contrôle n’a vu l’application rester en marche après un démarrage sur {node}."
        "Keine Prüfung hat die Anwendung nach einem Start auf {node} weiterlaufen sehen."
        "Ninguna comprobación ha visto que la aplicación siga funcionando tras un inicio en \
         {node}.";
    watches_start(node)
        "Havre is watching the new start. If it fails too, check the log of {node}."
        "Havre surveille le nouveau démarrage. S’il échoue aussi, consultez le journal de {node}."
        "Havre beobachtet den neuen Start. Scheitert auch er, prüfen Sie das Protokoll von {node}."
        "Havre vigila el nuevo inicio. Si también falla, consulte el registro de {node}.";
    havre_retries(node)
        "Havre will start it there again. Check the log of {node} and fix the cause."
        "Havre l’y redémarrera. Consultez le journal de {node} et corrigez la cause."
        "Havre startet sie dort erneut. Prüfen Sie das Protokoll von {node} und beheben Sie die \
         Ursache."
        "Havre volverá a iniciarla allí. Consulte el registro de {node} y corrija la causa.";
    fix_cause(node)
        "Check the log of {node} and fix the cause."
        "Consultez le journal de {node} et corrigez la cause."
        "Prüfen Sie das Protokoll von {node} und beheben Sie die Ursache."
        "Consulte el registro de {node} y corrija la causa.";
    read_log(node)
        "Check the log of {node}, fix the cause, then start the application there again."
        "Consultez le journal de {node}, corrigez la cause, puis redémarrez l’application sur ce \
         serveur."
        "Prüfen Sie das Protokoll von {node}, beheben Sie die Ursache und starten Sie die \
         Anwendung dort wieder."
        "Consulte el registro de {node}, corrija la causa y vuelva a iniciar allí la aplicación.";
    check_fails(node, found)
        "A check is failing on {node} ({found}), so the application may not be working there."
        "Un contrôle est en échec sur {node} ({found}) : l’application n’y fonctionne peut-être \
         pas."
        "Auf {node} schlägt eine Prüfung fehl ({found}); die Anwendung funktioniert dort \
         möglicherweise nicht."
        "Una comprobación está fallando en {node} ({found}); puede que la aplicación no funcione \
         allí.";
    havre_repairs()
        "If the failure persists, Havre reacts automatically. If it recurs, check the log."
        "Si l’échec persiste, Havre intervient automatiquement. S’il se reproduit, consultez le \
         journal."
        "Hält der Fehler an, greift Havre automatisch ein. Tritt er erneut auf, prüfen Sie das \
         Protokoll."
        "Si el fallo persiste, Havre actúa automáticamente. Si se repite, consulte el registro.";
    silent(node)
        "{node} is not responding." "{node} est injoignable."
        "{node} antwortet nicht." "{node} no responde.";
    get_back(node)
        "Check the power and network of {node}, and that the havre service is running there."
        "Vérifiez l’alimentation et le réseau de {node}, et assurez-vous que le service havre y \
         est démarré."
        "Prüfen Sie Stromversorgung und Netzwerk von {node} und ob dort der Dienst havre läuft."
        "Compruebe la alimentación y la red de {node}, y que el servicio havre esté en ejecución.";
    change_waits(node)
        "A change of the cluster is waiting for {node}. If it is dead, replace it, or end a move \
         with “havre cluster remove-node {node}”."
        "Une modification du cluster attend {node}. S’il est hors service, remplacez-le, ou \
         terminez un déplacement avec « havre cluster remove-node {node} »."
        "Eine Änderung des Clusters wartet auf {node}. Falls er defekt ist, ersetzen Sie ihn, oder \
         beenden Sie einen Umzug mit „havre cluster remove-node {node}“."
        "Un cambio del clúster está esperando a {node}. Si está averiado, sustitúyalo, o termine \
         un traslado con «havre cluster remove-node {node}».";
    newcomer_has_no_vote()
        "A change of the cluster is not complete, so a new member may be unable to vote."
        "Une modification du cluster est en cours : un nouveau membre peut ne pas encore voter."
        "Eine Änderung des Clusters ist offen, daher zählt ein neues Mitglied womöglich noch nicht."
        "Hay un cambio del clúster sin terminar, así que un miembro nuevo quizá no pueda votar.";
    replace_awaited()
        "`havre cluster members` names the member that the change awaits. Replace it if it is dead."
        "`havre cluster members` indique le membre attendu. Remplacez-le s’il est hors service."
        "`havre cluster members` nennt das fehlende Mitglied. Ersetzen Sie es, falls es defekt ist."
        "`havre cluster members` indica el miembro que falta. Sustitúyalo si está averiado.";
    not_heard(node)
        "{node} is up, but heartbeats are not getting through between the servers."
        "{node} est allumé, mais les heartbeats ne passent pas entre les serveurs."
        "{node} läuft, aber zwischen den Servern kommen keine Heartbeats an."
        "{node} está encendido, pero los latidos no llegan de un servidor a otro.";
    repair_heartbeats()
        "Check cables and firewalls between the servers: heartbeats (UDP) must pass in both \
         directions."
        "Vérifiez les câbles et les pare-feu entre les serveurs : les heartbeats (UDP) doivent \
         passer dans les deux sens."
        "Prüfen Sie Kabel und Firewalls zwischen den Servern: Heartbeats (UDP) müssen in beide \
         Richtungen durchkommen."
        "Revise los cables y los cortafuegos entre los servidores: los latidos (UDP) deben pasar \
         en ambos sentidos.";
    waits_unasked(node)
        "{node} is waiting, and the reason cannot be retrieved from here."
        "{node} est en attente, et la raison ne peut pas être obtenue depuis ce serveur."
        "{node} wartet; der Grund lässt sich von hier aus nicht abfragen."
        "{node} está en espera y no es posible consultar el motivo desde aquí.";
    ask_there(node)
        "Open the console on {node}, or run “havre state” there."
        "Ouvrez la console sur {node}, ou exécutez-y « havre state »."
        "Öffnen Sie die Konsole auf {node} oder führen Sie dort „havre state“ aus."
        "Abra la consola en {node} o ejecute allí «havre state».";
    not_configured(node)
        "This application is not configured on {node}, or has different settings there."
        "Cette application n’est pas configurée sur {node}, ou ses réglages y sont différents."
        "Diese Anwendung ist auf {node} nicht oder anders konfiguriert."
        "Esta aplicación no está configurada en {node} o tiene allí otros ajustes.";
    resynchronising(node)
        "{node} is resyncing." "{node} est en cours de resynchronisation."
        "{node} wird resynchronisiert." "{node} se está resincronizando.";
    leave_on(node)
        "No action is needed. Keep {node} running until the resync is complete."
        "Aucune action n’est requise. Laissez {node} allumé jusqu’à la fin de la \
         resynchronisation."
        "Kein Eingriff nötig. Lassen Sie {node} bis zum Ende der Resynchronisierung eingeschaltet."
        "No es necesario intervenir. Mantenga {node} encendido hasta que termine la \
         resincronización.";
    undo_move(module)
        "After a move, the former secondary has a better copy: “havre cluster place {module} OLD \
         NEW --also-remove PRIMARY”."
        "Après un déplacement, l’ancien secondaire a une meilleure copie : « havre cluster place \
         {module} OLD NEW --also-remove PRIMARY »."
        "Nach einem Umzug hat der frühere Sekundärserver eine bessere Kopie: „havre cluster place \
         {module} OLD NEW --also-remove PRIMARY“."
        "Tras un traslado, el antiguo secundario tiene una copia mejor: «havre cluster place \
         {module} OLD NEW --also-remove PRIMARY».";
    trouble(node, problem)
        "{node} reports a problem: {problem}." "{node} signale un problème : {problem}."
        "{node} meldet ein Problem: {problem}." "{node} informa de un problema: {problem}.";
    repair(node)
        "Fix the problem. If this message remains, stop and start the application on {node}."
        "Corrigez le problème. Si ce message persiste, arrêtez puis redémarrez l’application sur \
         {node}."
        "Beheben Sie das Problem. Bleibt die Meldung bestehen, stoppen und starten Sie die \
         Anwendung auf {node}."
        "Corrija el problema. Si el mensaje persiste, detenga e inicie la aplicación en {node}.";
    unblock()
        "Fix the problem. No restart is needed: Havre keeps trying by itself."
        "Corrigez le problème. Aucun redémarrage n’est nécessaire : Havre réessaie de lui-même."
        "Beheben Sie das Problem. Kein Neustart nötig: Havre versucht es von selbst weiter."
        "Corrija el problema. No hace falta reiniciar: Havre sigue intentándolo automáticamente.";
    failover_off(node)
        "{node} is in sync, but automatic failover is disabled."
        "{node} est synchronisé, mais le basculement automatique est désactivé."
        "{node} ist synchron, aber das automatische Failover ist deaktiviert."
        "{node} está sincronizado, pero la conmutación por error automática está desactivada.";
    switch_failover_on(node)
        "Re-enable automatic failover on {node} when maintenance is over."
        "Réactivez le basculement automatique sur {node} à la fin de la maintenance."
        "Aktivieren Sie das automatische Failover auf {node} nach der Wartung wieder."
        "Reactive la conmutación por error automática en {node} al terminar el mantenimiento.";
    witness_silent(nodes)
        "The witness is not responding to {nodes}. A server without the witness cannot continue \
         if the other server fails."
        "Le témoin ne répond pas à {nodes}. Un serveur privé du témoin ne peut pas continuer si \
         l’autre tombe en panne."
        "Der Witness ist von {nodes} aus nicht erreichbar. Ein Server ohne Witness kann nicht \
         weiterarbeiten, wenn der andere ausfällt."
        "El testigo no responde a {nodes}. Un servidor sin testigo no puede continuar si falla \
         el otro.";
    see_dependency(module)
        "Follow the advice for {module}." "Suivez les conseils donnés pour {module}."
        "Folgen Sie den Hinweisen zu {module}." "Siga las indicaciones para {module}.";
    only_latest_copy(node)
        "Only {node} has the latest changes, so do not discard its disk."
        "Seul {node} possède les dernières modifications : ne jetez pas son disque."
        "Nur {node} hat die neuesten Änderungen; entsorgen Sie seinen Datenträger nicht."
        "Únicamente {node} tiene los últimos cambios: no deseche su disco.";
    correct_settings()
        "Correct this. The verdict then changes by itself within about a minute."
        "Corrigez cela. Le verdict change ensuite de lui-même en une minute environ."
        "Korrigieren Sie das. Die Bewertung ändert sich dann in etwa einer Minute von selbst."
        "Corríjalo. El veredicto cambia después automáticamente en un minuto, más o menos.";
    keep_one_witness()
        "Keep the primary’s witness running, and switch its clone off."
        "Laissez tourner le témoin du serveur primaire et éteignez son clone."
        "Lassen Sie den Witness des primären Servers laufen, und schalten Sie seinen Klon aus."
        "Mantenga en marcha el testigo del servidor primario y apague su clon.";
    repair_witness()
        "Check that the witness machine is powered on, that “havre witness” is running, and that \
         its UDP port is open."
        "Vérifiez que la machine témoin est allumée, que « havre witness » y est lancé et que son \
         port UDP est ouvert."
        "Prüfen Sie, ob der Witness-Rechner eingeschaltet ist, „havre witness“ dort läuft und der \
         UDP-Port offen ist."
        "Compruebe que el equipo testigo esté encendido, que «havre witness» esté en ejecución y \
         que su puerto UDP esté abierto.";
    witness_behind(node)
        "{node} is in sync, but the witness has not recorded that yet."
        "{node} est synchronisé, mais le témoin ne l’a pas encore enregistré."
        "{node} ist synchron, aber der Witness hat das noch nicht registriert."
        "{node} está sincronizado, pero el testigo aún no lo ha registrado.";
    await_witness()
        "Wait a moment. If this persists, check the disk and network of the witness."
        "Patientez un instant. Si cela persiste, vérifiez le disque et le réseau du témoin."
        "Warten Sie einen Moment. Hält der Zustand an, prüfen Sie Datenträger und Netzwerk des \
         Witness."
        "Espere un momento. Si persiste, revise el disco y la red del testigo.";
    drained(node)
        "{node} is not accepting new clients." "{node} n’accepte pas de nouveaux clients."
        "{node} nimmt keine neuen Clients an." "{node} no acepta clientes nuevos.";
    undrain(node)
        "Return {node} to service when maintenance is over."
        "Remettez {node} en service à la fin de la maintenance."
        "Nehmen Sie {node} nach der Wartung wieder in Betrieb."
        "Vuelva a poner {node} en servicio al terminar el mantenimiento.";
    single_server()
        "This application is set up without a second server."
        "Cette application est configurée sans second serveur."
        "Diese Anwendung ist ohne zweiten Server eingerichtet."
        "Esta aplicación está configurada sin un segundo servidor.";
    overdue(node)
        "{node} has just stopped responding. Users may be affected."
        "{node} vient de cesser de répondre. Le service est peut-être interrompu."
        "{node} antwortet seit Kurzem nicht mehr. Benutzer sind möglicherweise betroffen."
        "{node} acaba de dejar de responder. Los usuarios pueden verse afectados.";
    await_timeout(span)
        "Wait: Havre declares a server failed after {span} without a heartbeat."
        "Patientez : Havre déclare un serveur en panne après {span} sans heartbeat."
        "Bitte warten: Nach {span} ohne Heartbeat gilt ein Server als ausgefallen."
        "Espere: Havre da por caído un servidor tras {span} sin latidos.";
}
