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
    if_lost()
        "If a server has failed permanently" "Si un serveur est définitivement hors service"
        "Wenn ein Server dauerhaft ausgefallen ist" "Si un servidor ha fallado definitivamente";
    replace(node) "Replace {node}" "Remplacer {node}" "{node} ersetzen" "Sustituir {node}";
    replace_own(node)
        "To replace {node}, open this page on a server that you are keeping."
        "Pour remplacer {node}, ouvrez cette page sur un serveur que vous conservez."
        "Um {node} zu ersetzen, öffnen Sie diese Seite auf einem der verbleibenden Server."
        "Para sustituir {node}, abra esta página en un servidor que vaya a conservar.";
    retire(node)
        "Check in the overview that every application is running on another server. Then shut \
         down the old {node} permanently."
        "Vérifiez dans la vue d’ensemble que chaque application fonctionne sur un autre serveur. \
         Éteignez ensuite définitivement l’ancien {node}."
        "Prüfen Sie in der Übersicht, ob jede Anwendung auf einem anderen Server läuft. Schalten \
         Sie dann den alten Server {node} endgültig aus."
        "Compruebe en el resumen que todas las aplicaciones se ejecutan en otro servidor. \
         Después, apague definitivamente el antiguo {node}.";
    prepare(addresses)
        "Give the new machine the same addresses ({addresses}). Install the same versions of \
         Havre and the applications, and create the replicated folders. Their content will be \
         overwritten."
        "Attribuez les mêmes adresses à la nouvelle machine ({addresses}). Installez les mêmes \
         versions de Havre et des applications, puis créez les dossiers répliqués. Leur contenu \
         sera écrasé."
        "Geben Sie dem neuen Rechner dieselben Adressen ({addresses}). Installieren Sie Havre und \
         die Anwendungen in denselben Versionen und legen Sie die replizierten Ordner an. Ihr \
         Inhalt wird überschrieben."
        "Asigne las mismas direcciones al equipo nuevo ({addresses}). Instale las mismas \
         versiones de Havre y de las aplicaciones, y cree las carpetas replicadas. Su contenido \
         se sobrescribirá.";
    new_certificates(node)
        "On {node}, create new certificates and restart the Havre service. Applications pause \
         during the restart. On Linux older than 6.9, applications with replicated folders are \
         restarted."
        "Sur {node}, générez de nouveaux certificats et redémarrez le service Havre. Les \
         applications sont suspendues pendant le redémarrage. Avant Linux 6.9, celles qui ont des \
         dossiers répliqués sont redémarrées."
        "Erzeugen Sie auf {node} neue Zertifikate und starten Sie den Havre-Dienst neu. Die \
         Anwendungen pausieren währenddessen. Vor Linux 6.9 werden Anwendungen mit replizierten \
         Ordnern neu gestartet."
        "En {node}, genere certificados nuevos y reinicie el servicio Havre. Las aplicaciones se \
         pausan durante el reinicio. En Linux anterior a 6.9, se reinician las que tienen \
         carpetas replicadas.";
    join(file, node)
        "Copy {file} to {node}, and run these commands there:"
        "Copiez {file} sur {node}, puis exécutez-y ces commandes :"
        "Kopieren Sie {file} auf {node} und führen Sie dort diese Befehle aus:"
        "Copie {file} a {node} y ejecute allí estos comandos:";
    send_settings(node)
        "Deploy the settings from {node}, or from another server that has the application:"
        "Déployez les réglages depuis {node}, ou depuis un autre serveur qui a l’application :"
        "Verteilen Sie die Einstellungen von {node} aus oder von einem anderen Server mit dieser \
         Anwendung:"
        "Distribuya los ajustes desde {node} o desde otro servidor que tenga la aplicación:";
    copy_data(node)
        "On {node}, start the applications. The initial sync begins, and the overview shows its \
         progress."
        "Sur {node}, démarrez les applications. La synchronisation initiale commence ; la vue \
         d’ensemble en indique la progression."
        "Starten Sie die Anwendungen auf {node}. Die Erstsynchronisierung beginnt; die Übersicht \
         zeigt den Fortschritt."
        "En {node}, inicie las aplicaciones. Comienza la sincronización inicial; el resumen \
         muestra su progreso.";
    finish(node)
        "Delete all bundle files, because they contain secrets. Then run this on {node} and on \
         every other server that you kept:"
        "Supprimez tous les fichiers bundle, car ils contiennent des secrets. Exécutez ensuite \
         ceci sur {node} et sur chaque autre serveur conservé :"
        "Löschen Sie alle Bundle-Dateien, da sie geheime Schlüssel enthalten. Führen Sie dann auf \
         {node} und jedem anderen verbliebenen Server Folgendes aus:"
        "Borre todos los archivos bundle, ya que contienen secretos. Después, ejecute lo \
         siguiente en {node} y en los demás servidores que haya conservado:";
    shut_out()
        "If someone else may have access to the old disks, change all passwords and the cluster \
         key. This command creates a new key and lists the next steps:"
        "Si un tiers a pu accéder aux anciens disques, changez tous les mots de passe et la clé \
         du cluster. Cette commande génère une nouvelle clé et indique les étapes suivantes :"
        "Falls Dritte Zugriff auf die alten Datenträger haben könnten, ändern Sie alle Passwörter \
         und den Clusterschlüssel. Dieser Befehl erzeugt einen neuen Schlüssel und nennt die \
         weiteren Schritte:"
        "Si un tercero puede tener acceso a los discos antiguos, cambie todas las contraseñas y \
         la clave del clúster. Este comando genera una clave nueva e indica los pasos siguientes:";
}
