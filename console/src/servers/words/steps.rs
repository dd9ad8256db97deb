//! The texts of the instructions for recovering or replacing a machine.

crate::words::words! {
    if_silent()
        "If a machine is not responding" "Si une machine est injoignable"
        "Wenn ein Rechner nicht antwortet" "Si un equipo no responde";
    get_back(node)
        "Recover {node}" "Rétablir {node}" "{node} wieder in Betrieb nehmen" "Recuperar {node}";
    get_witness_back()
        "Recover the witness" "Rétablir le témoin"
        "Witness wieder in Betrieb nehmen" "Recuperar el testigo";
    switch_on(addresses)
        "Power on the machine and check its cables. It must be reachable at {addresses}."
        "Allumez la machine et vérifiez ses câbles. Elle doit être joignable à {addresses}."
        "Schalten Sie den Rechner ein und prüfen Sie die Kabel. Er muss unter {addresses} \
         erreichbar sein."
        "Encienda el equipo y revise sus cables. Debe ser accesible en {addresses}.";
    start_service()
        "Start the service on that machine. If it does not start, check its log:"
        "Démarrez le service sur cette machine. S’il ne démarre pas, consultez son journal :"
        "Starten Sie den Dienst auf diesem Rechner. Startet er nicht, prüfen Sie sein Protokoll:"
        "Inicie el servicio en ese equipo. Si no arranca, consulte su registro:";
    open_ports(udp, tcp)
        "If the server still does not respond, open UDP port {udp} and TCP port {tcp} between the \
         servers."
        "Si le serveur reste injoignable, ouvrez les ports UDP {udp} et TCP {tcp} entre les \
         serveurs."
        "Antwortet der Server weiterhin nicht, öffnen Sie UDP-Port {udp} und TCP-Port {tcp} \
         zwischen den Servern."
        "Si el servidor sigue sin responder, abra los puertos UDP {udp} y TCP {tcp} entre los \
         servidores.";
    start_applications(node)
        "If the overview shows an application as stopped on {node}, start it there. Its data is \
         resynced automatically."
        "Si la vue d’ensemble indique qu’une application est arrêtée sur {node}, démarrez-la. Ses \
         données sont resynchronisées automatiquement."
        "Zeigt die Übersicht eine Anwendung auf {node} als gestoppt an, starten Sie sie dort. \
         Ihre Daten werden automatisch resynchronisiert."
        "Si el resumen muestra una aplicación detenida en {node}, iníciela allí. Sus datos se \
         resincronizan automáticamente.";
    leave_servers_on()
        "Do not stop or restart any server until the witness is back online."
        "N’arrêtez et ne redémarrez aucun serveur avant le retour du témoin."
        "Stoppen Sie keinen Server und starten Sie keinen neu, bis der Witness wieder erreichbar \
         ist."
        "No detenga ni reinicie ningún servidor hasta que vuelva el testigo.";
    open_witness_port(udp)
        "If the witness still does not respond, open its UDP port {udp} to the servers."
        "Si le témoin reste injoignable, ouvrez son port UDP {udp} aux serveurs."
        "Antwortet der Witness weiterhin nicht, öffnen Sie seinen UDP-Port {udp} für die Server."
        "Si el testigo sigue sin responder, abra su puerto UDP {udp} a los servidores.";
    change_cluster()
        "Change the cluster" "Modifier le cluster" "Cluster ändern" "Modificar el clúster";
    about_changes()
        "Replace a server that has failed, add or remove a server or the witness, or change an \
         address. The applications keep running."
        "Remplacez un serveur hors service, ajoutez ou retirez un serveur ou le témoin, ou changez \
         une adresse. Les applications continuent de tourner."
        "Ersetzen Sie einen ausgefallenen Server, fügen Sie einen Server oder den Witness hinzu, \
         entfernen Sie ihn oder ändern Sie eine Adresse. Die Anwendungen laufen weiter."
        "Sustituya un servidor averiado, añada o retire un servidor o el testigo, o cambie una \
         dirección. Las aplicaciones siguen funcionando.";
}
