//! The texts of the evacuation page.

crate::words::words! {
    title(node) "Evacuate {node}" "Évacuer {node}" "{node} evakuieren" "Evacuar {node}";
    about()
        "Evacuate a server before you patch or reboot it. Its applications move to the other \
         servers one at a time. Nothing is changed unless all of them can continue there."
        "Évacuez un serveur avant de le mettre à jour ou de le redémarrer. Ses applications \
         basculent une à une vers les autres serveurs. Rien n’est modifié si l’une d’elles ne peut \
         pas y continuer."
        "Evakuieren Sie einen Server, bevor Sie ihn patchen oder neu starten. Seine Anwendungen \
         wechseln nacheinander auf die anderen Server. Es wird nur etwas geändert, wenn alle dort \
         weiterlaufen können."
        "Evacue un servidor antes de actualizarlo o reiniciarlo. Sus aplicaciones pasan una a una \
         a los demás servidores. No se cambia nada a menos que todas puedan continuar allí.";
    silent(node)
        "{node} is not responding. If it is rebooting, this page continues when it is back online."
        "{node} est injoignable. S’il redémarre, cette page se mettra à jour à son retour."
        "{node} antwortet nicht. Falls der Server neu startet, wird diese Seite danach \
         aktualisiert."
        "{node} no responde. Si se está reiniciando, esta página se actualizará cuando vuelva.";
    running(node)
        "The evacuation is in progress, and continues if you close this page. Do not reboot {node} \
         yet."
        "L’évacuation est en cours et se poursuit si vous fermez cette page. Ne redémarrez pas \
         encore {node}."
        "Die Evakuierung läuft, auch wenn Sie diese Seite schließen. Starten Sie {node} noch nicht \
         neu."
        "La evacuación está en curso y continúa aunque cierre esta página. No reinicie {node} \
         todavía.";
    failed(node)
        "The evacuation failed, so do not reboot {node}. Return the server to service, which also \
         brings back an application that could not move."
        "L’évacuation a échoué : ne redémarrez pas {node}. Remettez le serveur en service, ce qui \
         rétablit aussi une application qui n’a pas pu basculer."
        "Die Evakuierung ist fehlgeschlagen; starten Sie {node} nicht neu. Nehmen Sie den Server \
         wieder in Betrieb. Damit kehrt auch eine Anwendung zurück, die nicht wechseln konnte."
        "La evacuación ha fallado, así que no reinicie {node}. Vuelva a poner el servidor en \
         servicio, lo que también recupera una aplicación que no haya podido conmutar.";
    empty(node)
        "{node} is empty, and you can patch or reboot it. Meanwhile it cannot take over."
        "{node} est vide : vous pouvez le mettre à jour ou le redémarrer. D’ici là, il ne peut pas \
         prendre le relais."
        "{node} ist leer und kann gepatcht oder neu gestartet werden. So lange kann der Server \
         nicht übernehmen."
        "{node} está vacío y puede actualizarlo o reiniciarlo. Mientras tanto no puede tomar el \
         relevo.";
    runs_on(nodes)
        "The application is running on {nodes}." "L’application est en service sur {nodes}."
        "Die Anwendung läuft auf {nodes}." "La aplicación se está ejecutando en {nodes}.";
    runs_nowhere()
        "The application is not running on any server."
        "L’application n’est en service sur aucun serveur."
        "Die Anwendung läuft auf keinem Server." "La aplicación no se ejecuta en ningún servidor.";
    moves(node)
        "The application will move to {node}. Users wait during the switchover."
        "L’application basculera vers {node}. Le service sera interrompu pendant le basculement."
        "Die Anwendung wechselt auf {node}. Während des Switchovers müssen Benutzer warten."
        "La aplicación pasará a {node}. El servicio se interrumpirá durante la conmutación.";
    drains(seconds)
        "New clients will go to the other servers. Connections still open after {seconds} s are \
         cut."
        "Les nouveaux clients iront vers les autres serveurs. Les connexions encore ouvertes après \
         {seconds} s seront coupées."
        "Neue Clients gehen an die anderen Server. Nach {seconds} s noch offene Verbindungen \
         werden getrennt."
        "Los clientes nuevos irán a los demás servidores. Las conexiones que sigan abiertas tras \
         {seconds} s se cortarán.";
    stops()
        "The module will stop on this server." "Le module sera arrêté sur ce serveur."
        "Das Modul wird auf diesem Server gestoppt." "El módulo se detendrá en este servidor.";
    is_moving()
        "The application is moving." "Le basculement de l’application est en cours."
        "Die Anwendung wechselt gerade den Server." "La aplicación se está trasladando.";
    no_secondary()
        "No secondary is in sync. Start the application on the other server and wait for the \
         resync, or stop the application."
        "Aucun secondaire n’est synchronisé. Démarrez l’application sur l’autre serveur et \
         attendez la resynchronisation, ou arrêtez l’application."
        "Kein Sekundärserver ist synchron. Starten Sie die Anwendung auf dem anderen Server und \
         warten Sie die Resynchronisierung ab, oder stoppen Sie die Anwendung."
        "Ningún secundario está sincronizado. Inicie la aplicación en el otro servidor y espere a \
         la resincronización, o detenga la aplicación.";
    last_member()
        "No other server would take the clients. Start the application on another server, or stop \
         it."
        "Aucun autre serveur ne reprendrait les clients. Démarrez l’application sur un autre \
         serveur ou arrêtez-la."
        "Kein anderer Server würde die Clients übernehmen. Starten Sie die Anwendung auf einem \
         anderen Server oder stoppen Sie sie."
        "Ningún otro servidor asumiría los clientes. Inicie la aplicación en otro servidor o \
         deténgala.";
    unproven(node)
        "The application is not known to work on {node}. Repair it there first."
        "Rien ne confirme que l’application fonctionne sur {node}. Réparez-la d’abord."
        "Es ist nicht bestätigt, dass die Anwendung auf {node} läuft. Reparieren Sie sie zuerst."
        "No consta que la aplicación funcione en {node}. Repárela primero.";
    in_transition()
        "The application is starting, stopping or changing its role. Wait until that has ended."
        "L’application démarre, s’arrête ou change de rôle. Attendez la fin de l’opération."
        "Die Anwendung startet, stoppt oder wechselt ihre Rolle. Warten Sie, bis das beendet ist."
        "La aplicación se está iniciando, deteniendo o cambiando de rol. Espere a que termine.";
    failover_off(node)
        "Automatic failover is disabled on {node}. Switch over first."
        "Le basculement automatique est désactivé sur {node}. Basculez d’abord manuellement."
        "Auf {node} ist das automatische Failover deaktiviert. Schalten Sie zuerst um."
        "La conmutación por error automática está desactivada en {node}. Conmute primero.";
    no_witness(node)
        "{node} gets no response from the witness, and could not run alone. Repair the witness \
         first."
        "{node} ne reçoit pas de réponse du témoin et ne pourrait pas fonctionner seul. Réparez \
         d’abord le témoin."
        "{node} erhält keine Antwort vom Witness und könnte nicht allein laufen. Reparieren Sie \
         zuerst den Witness."
        "{node} no recibe respuesta del testigo y no podría funcionar aislado. Repare primero el \
         testigo.";
    no_address(node, why)
        "{node} could not set the virtual IP address: {why}"
        "{node} ne pourrait pas activer l’adresse IP virtuelle : {why}"
        "{node} könnte die virtuelle IP-Adresse nicht setzen: {why}"
        "{node} no podría activar la dirección IP virtual: {why}";
    bring_back(node)
        "Return {node} to service" "Remettre {node} en service"
        "{node} wieder in Betrieb nehmen" "Volver a poner {node} en servicio";
    about_return(modules, node)
        "The return to service starts {modules} on {node} again. An application that runs on \
         another server stays there, unless its settings prefer this server."
        "La remise en service redémarre {modules} sur {node}. Une application en service sur un \
         autre serveur y reste, sauf si ses réglages privilégient ce serveur."
        "Die Wiederinbetriebnahme startet {modules} wieder auf {node}. Eine Anwendung, die auf \
         einem anderen Server läuft, bleibt dort, sofern ihre Einstellungen nicht diesen Server \
         bevorzugen."
        "La vuelta al servicio inicia de nuevo {modules} en {node}. Una aplicación que se ejecute \
         en otro servidor permanece allí, salvo que sus ajustes prefieran este servidor.";
    not_done(why)
        "The action failed: {why}" "L’action a échoué : {why}"
        "Die Aktion ist fehlgeschlagen: {why}" "La acción ha fallado: {why}";
}
