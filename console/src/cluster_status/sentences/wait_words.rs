//! The texts that explain why a node is waiting, and the remedies.

use crate::words::words;

words! {
    starting(node)
        "The application is starting on {node}." "L’application démarre sur {node}."
        "Die Anwendung wird auf {node} gestartet." "La aplicación se está iniciando en {node}.";
    transition(node)
        "A start, stop or role change is in progress on {node}."
        "Un démarrage, un arrêt ou un changement de rôle est en cours sur {node}."
        "Auf {node} läuft gerade ein Start, Stopp oder Rollenwechsel."
        "Hay un inicio, una parada o un cambio de rol en curso en {node}.";
    boot_hold(node)
        "{node} has restarted and is waiting a few seconds to rule out a split brain."
        "{node} a redémarré et attend quelques secondes pour écarter tout risque de split-brain."
        "{node} wurde neu gestartet und wartet einige Sekunden, um ein Split-Brain auszuschließen."
        "{node} se ha reiniciado y espera unos segundos para descartar un split-brain.";
    members_changing(node)
        "{node} is waiting until a change of the cluster is complete."
        "{node} attend la fin d’une modification du cluster."
        "{node} wartet, bis eine Änderung des Clusters abgeschlossen ist."
        "{node} está esperando a que termine un cambio del clúster.";
    finish_change()
        "If this lasts, run `havre cluster members` on each server to see why. Replace a server \
         only if it is dead."
        "Si cela dure, lancez `havre cluster members` sur chaque serveur pour en voir la raison. \
         Ne remplacez un serveur que s’il est hors service."
        "Falls das andauert, zeigt `havre cluster members` auf jedem Server den Grund. Ersetzen \
         Sie einen Server nur, wenn er defekt ist."
        "Si continúa, ejecute `havre cluster members` en cada servidor para ver el motivo. \
         Sustituya únicamente los servidores averiados.";
    be_patient()
        "Wait a moment. If this persists, check the log."
        "Patientez un instant. Si cela persiste, consultez le journal."
        "Warten Sie einen Moment. Hält der Zustand an, prüfen Sie das Protokoll."
        "Espere un momento. Si persiste, consulte el registro.";
    not_up_to_date(node)
        "{node} is waiting for the other server, which may have newer data."
        "{node} attend l’autre serveur, qui a peut-être des données plus récentes."
        "{node} wartet auf den anderen Server, der möglicherweise neuere Daten hat."
        "{node} espera al otro servidor, que puede tener datos más recientes.";
    inconsistent(node)
        "{node} is waiting: its resync was interrupted or a write failed, so its data is \
         inconsistent."
        "{node} est en attente : sa resynchronisation a été interrompue ou une écriture a échoué, \
         et ses données sont incohérentes."
        "{node} wartet: Die Resynchronisierung wurde unterbrochen oder ein Schreibvorgang ist \
         fehlgeschlagen, die Daten sind daher inkonsistent."
        "{node} está en espera: su resincronización se interrumpió o falló una escritura, y sus \
         datos son incoherentes.";
    failover_off(node)
        "{node} did not take over, because automatic failover is disabled."
        "{node} n’a pas pris le relais, car le basculement automatique est désactivé."
        "{node} hat nicht übernommen, weil das automatische Failover deaktiviert ist."
        "{node} no ha tomado el relevo porque la conmutación por error automática está \
         desactivada.";
    not_in_sync(node)
        "{node} is waiting: according to the witness, the other server has newer data."
        "{node} est en attente : d’après le témoin, l’autre serveur a des données plus récentes."
        "{node} wartet: Laut Witness hat der andere Server neuere Daten."
        "{node} está en espera: según el testigo, el otro servidor tiene datos más recientes.";
    start_other()
        "To avoid losing data, power on the other server or repair its network, and start the \
         application there."
        "Pour ne perdre aucune donnée, allumez l’autre serveur ou réparez son réseau, puis \
         démarrez-y l’application."
        "Um keine Daten zu verlieren, schalten Sie den anderen Server ein oder reparieren Sie \
         sein Netzwerk, und starten Sie die Anwendung dort."
        "Para no perder datos, encienda el otro servidor o repare su red, e inicie allí la \
         aplicación.";
    no_record(node)
        "Neither server starts: Havre has no record of the data on {node}, and the other \
         server’s copy is outdated or incomplete."
        "Aucun serveur ne démarre : Havre n’a aucune trace des données de {node}, et la copie de \
         l’autre serveur est périmée ou incomplète."
        "Kein Server startet: Havre hat keine Aufzeichnung über die Daten auf {node}, und die \
         Kopie des anderen Servers ist veraltet oder unvollständig."
        "Ningún servidor se inicia: Havre no tiene registro de los datos de {node}, y la copia \
         del otro servidor está desactualizada o incompleta.";
    compare_copies(node)
        "If the module was reinstalled on {node}, the files there may be the newest. Compare both \
         copies, then run `havre stop` and `havre prim` on the server with the correct data."
        "Si le module a été réinstallé sur {node}, ses fichiers sont peut-être les plus récents. \
         Comparez les deux copies, puis lancez `havre stop` et `havre prim` sur le serveur qui a \
         les bonnes données."
        "Wurde das Modul auf {node} neu installiert, sind die Dateien dort womöglich die \
         neuesten. Vergleichen Sie beide Kopien, und führen Sie dann `havre stop` und \
         `havre prim` auf dem Server mit den richtigen Daten aus."
        "Si el módulo se reinstaló en {node}, sus archivos pueden ser los más recientes. Compare \
         las dos copias y ejecute `havre stop` y `havre prim` en el servidor con los datos \
         correctos.";
    never_started(node)
        "{node} is waiting: Havre has no record that this server has the application’s data."
        "{node} est en attente : rien n’indique à Havre que ce serveur a les données de \
         l’application."
        "{node} wartet: Havre weiß nicht, ob dieser Server die Daten der Anwendung hat."
        "{node} está en espera: a Havre no le consta que este servidor tenga los datos de la \
         aplicación.";
    start_or_choose()
        "Start the application on the server that has the data. If this is the first start, \
         choose the server with the correct data."
        "Démarrez l’application sur le serveur qui a les données. S’il s’agit du premier \
         démarrage, choisissez le serveur qui a les bonnes données."
        "Starten Sie die Anwendung auf dem Server, der die Daten hat. Wählen Sie beim ersten \
         Start den Server mit den richtigen Daten."
        "Inicie la aplicación en el servidor que tiene los datos. Si es el primer inicio, elija \
         el servidor con los datos correctos.";
    peer_not_ready(node)
        "{node} is waiting for the application to start on the other server."
        "{node} attend que l’application démarre sur l’autre serveur."
        "{node} wartet, bis die Anwendung auf dem anderen Server läuft."
        "{node} espera a que la aplicación se inicie en el otro servidor.";
    look_at_other(node)
        "If this persists, check the other server and start the application there. If {node} \
         was started with `havre second`, `havre start` lets it take the role that suits its data."
        "Si cela persiste, vérifiez l’autre serveur et démarrez-y l’application. Si {node} a été \
         démarré avec `havre second`, `havre start` lui laisse prendre le rôle adapté à ses \
         données."
        "Hält der Zustand an, prüfen Sie den anderen Server und starten Sie die Anwendung dort. \
         Wurde {node} mit `havre second` gestartet, wählt er nach `havre start` die Rolle, die zu \
         seinen Daten passt."
        "Si persiste, revise el otro servidor e inicie allí la aplicación. Si {node} se inició con \
         `havre second`, `havre start` le deja tomar el rol que corresponde a sus datos.";
    no_quorum(node)
        "{node} cannot reach the other server or the witness. It is waiting, because the \
         application may still be running on the other server."
        "{node} ne peut joindre ni l’autre serveur ni le témoin. Il reste en attente, car \
         l’application tourne peut-être encore sur l’autre serveur."
        "{node} erreicht weder den anderen Server noch den Witness und wartet, weil die Anwendung \
         auf dem anderen Server noch laufen könnte."
        "{node} no puede contactar con el otro servidor ni con el testigo. Queda en espera porque \
         la aplicación podría seguir ejecutándose en el otro servidor.";
    fenced(node)
        "{node} lost its lease and stopped the application to prevent a split brain."
        "{node} a perdu son bail et a arrêté l’application pour éviter un split-brain."
        "{node} hat seine Lease verloren und die Anwendung beendet, um ein Split-Brain zu \
         verhindern."
        "{node} ha perdido su concesión y ha detenido la aplicación para evitar un split-brain.";
    repair_network(node)
        "Check the network of {node}, and bring the other server or the witness back online."
        "Vérifiez le réseau de {node} et rétablissez l’autre serveur ou le témoin."
        "Prüfen Sie das Netzwerk von {node} und nehmen Sie den anderen Server oder den Witness \
         wieder in Betrieb."
        "Revise la red de {node} y restablezca el otro servidor o el testigo.";
    lease_held(node, holder)
        "{node} is waiting: according to the witness, the application may still be running on \
         {holder}."
        "{node} est en attente : d’après le témoin, l’application tourne peut-être encore sur \
         {holder}."
        "{node} wartet: Laut Witness läuft die Anwendung möglicherweise noch auf {holder}."
        "{node} está en espera: según el testigo, la aplicación podría seguir ejecutándose en \
         {holder}.";
    look_at_holder(holder)
        "Check {holder}, and repair the network between the servers."
        "Vérifiez {holder} et réparez le réseau entre les serveurs."
        "Prüfen Sie {holder} und reparieren Sie das Netzwerk zwischen den Servern."
        "Revise {holder} y repare la red entre los servidores.";
    diverged(node)
        "{node} is waiting: it has changes that the other server does not have."
        "{node} est en attente : il contient des modifications absentes de l’autre serveur."
        "{node} wartet: Der Server hat Änderungen, die dem anderen Server fehlen."
        "{node} está en espera: tiene cambios que no están en el otro servidor.";
    differs(node)
        "{node} is waiting: the servers have different settings for this application."
        "{node} est en attente : les réglages de cette application diffèrent d’un serveur à \
         l’autre."
        "{node} wartet: Die Server haben unterschiedliche Einstellungen für diese Anwendung."
        "{node} está en espera: los servidores tienen ajustes distintos para esta aplicación.";
    apply_settings()
        "Apply the correct settings to all servers."
        "Appliquez les bons réglages à tous les serveurs."
        "Wenden Sie die richtigen Einstellungen auf allen Servern an."
        "Aplique los ajustes correctos a todos los servidores.";
    other_key(node, other)
        "{node} is waiting: {other} uses a different cluster key, and only one of them may run \
         the application."
        "{node} est en attente : {other} utilise une autre clé de cluster, et un seul des deux \
         peut exécuter l’application."
        "{node} wartet: {other} verwendet einen anderen Clusterschlüssel, und nur einer von \
         beiden darf die Anwendung ausführen."
        "{node} está en espera: {other} usa otra clave de clúster y no pueden ejecutar ambos la \
         aplicación.";
    join_again()
        "Run “havre cluster join” again on the server with the wrong key."
        "Relancez « havre cluster join » sur le serveur qui a la mauvaise clé."
        "Führen Sie „havre cluster join“ auf dem Server mit dem falschen Schlüssel erneut aus."
        "Vuelva a ejecutar «havre cluster join» en el servidor con la clave incorrecta.";
    volume(node, error)
        "{node} cannot use its data folder: {error}."
        "{node} ne peut pas utiliser son dossier de données : {error}."
        "{node} kann seinen Datenordner nicht verwenden: {error}."
        "{node} no puede usar su carpeta de datos: {error}.";
    repair_volume(node)
        "Follow the advice in that message, if any. Otherwise, check that the disk of {node} is \
         mounted and has free space."
        "Suivez les indications de ce message. À défaut, vérifiez que le disque de {node} est \
         monté et qu’il reste de l’espace libre."
        "Folgen Sie dem Hinweis in dieser Meldung. Fehlt ein Hinweis, prüfen Sie, ob der \
         Datenträger von {node} eingehängt ist und freien Speicherplatz hat."
        "Siga las indicaciones de ese mensaje. Si no las hay, compruebe que el disco de {node} \
         esté montado y tenga espacio libre.";
    address(node, error)
        "{node} cannot serve the virtual IP address: {error}."
        "{node} ne peut pas desservir l’adresse IP virtuelle : {error}."
        "{node} kann die virtuelle IP-Adresse nicht bedienen: {error}."
        "{node} no puede atender la dirección IP virtual: {error}.";
    repair_address(node)
        "Follow the advice in that message. Without any, check the network interface of {node}, \
         and that no other machine uses that address."
        "Suivez les indications de ce message. À défaut, vérifiez l’interface réseau de {node} et \
         assurez-vous qu’aucune autre machine n’utilise cette adresse."
        "Folgen Sie dem Hinweis in dieser Meldung. Fehlt ein Hinweis, prüfen Sie die \
         Netzwerkschnittstelle von {node} und ob ein anderes Gerät diese Adresse verwendet."
        "Siga las indicaciones de ese mensaje. Si no las hay, revise la interfaz de red de {node} \
         y compruebe que ningún otro equipo use esa dirección.";
    rule(node, rule)
        "{node} is waiting because of the rule {rule}."
        "{node} est en attente à cause de la règle {rule}."
        "{node} wartet wegen der Regel {rule}."
        "{node} está en espera debido a la regla {rule}.";
    repair_checked()
        "Fix the problem that this rule detects. The server then resumes automatically."
        "Corrigez le problème détecté par cette règle. Le serveur reprendra automatiquement."
        "Beheben Sie das Problem, das diese Regel erkennt. Der Server arbeitet dann automatisch \
         weiter."
        "Corrija el problema que detecta esa regla. El servidor continuará automáticamente.";
    start_or_allow(node)
        "Bring the other server back online, or end the maintenance to re-enable failover. With a \
         witness, {node} then takes over without data loss."
        "Rétablissez l’autre serveur, ou terminez la maintenance pour réactiver le basculement. \
         Avec un témoin, {node} prend alors le relais sans perte de données."
        "Nehmen Sie den anderen Server wieder in Betrieb oder beenden Sie die Wartung, um das \
         Failover zu aktivieren. Mit einem Witness übernimmt {node} dann ohne Datenverlust."
        "Restablezca el otro servidor o termine el mantenimiento para reactivar la conmutación \
         por error. Con un testigo, {node} tomará entonces el relevo sin pérdida de datos.";
}
