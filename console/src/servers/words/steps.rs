//! The steps to get a machine back, or to replace it.

crate::words::words! {
    if_silent()
        "If a machine is silent" "Si une machine est muette"
        "Wenn ein Rechner schweigt" "Si una máquina no da señales";
    get_back(node) "Get {node} back" "Rétablir {node}" "{node} zurückholen" "Recuperar {node}";
    get_witness_back()
        "Get the witness back" "Rétablir le témoin" "Den Zeugen zurückholen" "Recuperar el testigo";
    switch_on(addresses)
        "Switch the machine on and check its cables. It must be reachable at {addresses}."
        "Allumez la machine et vérifiez ses câbles. Elle doit être joignable à {addresses}."
        "Schalten Sie den Rechner ein und prüfen Sie die Kabel. Er muss unter {addresses} \
         erreichbar sein."
        "Encienda la máquina y revise sus cables. Debe ser accesible en {addresses}.";
    start_service()
        "Start the service there. If it does not start, its log says why:"
        "Démarrez-y le service. S’il ne démarre pas, son journal dit pourquoi :"
        "Starten Sie dort den Dienst. Startet er nicht, nennt sein Protokoll den Grund:"
        "Inicie allí el servicio. Si no arranca, su registro dice por qué:";
    open_ports(udp, tcp)
        "If it stays silent, open UDP port {udp} and TCP port {tcp} between the servers."
        "S’il reste muet, ouvrez les ports UDP {udp} et TCP {tcp} entre les serveurs."
        "Schweigt er weiter, öffnen Sie UDP-Port {udp} und TCP-Port {tcp} zwischen den Servern."
        "Si sigue sin dar señales, abra los puertos UDP {udp} y TCP {tcp} entre los servidores.";
    start_applications(node)
        "If the overview shows an application as stopped on {node}, start it there. It fetches \
         the data that it has missed by itself."
        "Si la vue d’ensemble montre une application arrêtée sur {node}, démarrez-la. Elle \
         récupère d’elle-même les données manquées."
        "Zeigt die Übersicht eine Anwendung auf {node} als gestoppt, starten Sie sie dort. \
         Versäumte Daten holt sie von selbst."
        "Si el resumen muestra una aplicación detenida en {node}, iníciela allí. Recupera por sí \
         sola los datos que le faltan.";
    leave_servers_on()
        "Do not stop or restart a server until the witness is back."
        "N’arrêtez et ne redémarrez aucun serveur avant le retour du témoin."
        "Stoppen Sie keinen Server und starten Sie keinen neu, bis der Zeuge zurück ist."
        "No detenga ni reinicie ningún servidor hasta que vuelva el testigo.";
    open_witness_port(udp)
        "If it stays silent, open its UDP port {udp} for the servers."
        "S’il reste muet, ouvrez son port UDP {udp} aux serveurs."
        "Schweigt er weiter, öffnen Sie seinen UDP-Port {udp} für die Server."
        "Si sigue sin dar señales, abra su puerto UDP {udp} a los servidores.";
    if_lost()
        "If a server is lost for good" "Si un serveur est définitivement perdu"
        "Wenn ein Server endgültig verloren ist" "Si un servidor se pierde para siempre";
    replace(node) "Replace {node}" "Remplacer {node}" "{node} ersetzen" "Sustituir {node}";
    replace_own(node)
        "To replace {node}, open this page on a server that stays."
        "Pour remplacer {node}, ouvrez cette page sur un serveur qui reste."
        "Um {node} zu ersetzen, öffnen Sie diese Seite auf einem Server, der bleibt."
        "Para sustituir {node}, abra esta página en un servidor que se quede.";
    retire(node)
        "See in the overview that every application runs on another server. Then switch the old \
         {node} off for good."
        "Vérifiez dans la vue d’ensemble que chaque application fonctionne sur un autre serveur. \
         Éteignez ensuite définitivement l’ancien {node}."
        "Prüfen Sie in der Übersicht, dass jede Anwendung auf einem anderen Server läuft. \
         Schalten Sie dann den alten {node} endgültig aus."
        "Compruebe en el resumen que cada aplicación funciona en otro servidor. Luego apague \
         para siempre el antiguo {node}.";
    prepare(addresses)
        "Give the new machine the same addresses ({addresses}). Install Havre and the \
         applications in the same versions, and create the replicated folders. Their content will \
         be overwritten."
        "Donnez à la nouvelle machine les mêmes adresses ({addresses}). Installez Havre et les \
         applications dans les mêmes versions, et créez les dossiers répliqués. Leur contenu sera \
         écrasé."
        "Geben Sie dem neuen Rechner dieselben Adressen ({addresses}). Installieren Sie Havre \
         und die Anwendungen in denselben Versionen und legen Sie die replizierten Ordner an. Ihr \
         Inhalt wird überschrieben."
        "Dé a la máquina nueva las mismas direcciones ({addresses}). Instale Havre y las \
         aplicaciones en las mismas versiones y cree las carpetas replicadas. Su contenido se \
         sobrescribirá.";
    new_certificates(node)
        "On {node}, make new certificates. Applications pause during the restart; before Linux \
         6.9, those with replicated folders are restarted."
        "Sur {node}, créez de nouveaux certificats. Les applications marquent une pause ; avant \
         Linux 6.9, celles qui ont des dossiers répliqués redémarrent."
        "Erzeugen Sie auf {node} neue Zertifikate. Anwendungen pausieren beim Neustart; vor \
         Linux 6.9 starten solche mit replizierten Ordnern neu."
        "En {node}, cree certificados nuevos. Las aplicaciones hacen una pausa; antes de Linux \
         6.9, las que tienen carpetas replicadas se reinician.";
    join(file, node)
        "Copy {file} to {node}, and run there:"
        "Copiez {file} sur {node}, et lancez-y :"
        "Kopieren Sie {file} auf {node} und führen Sie dort aus:"
        "Copie {file} a {node} y ejecute allí:";
    send_settings(node)
        "Send the settings from {node}, or from another server that has the application:"
        "Envoyez les réglages depuis {node}, ou un autre serveur qui a l’application :"
        "Senden Sie die Einstellungen von {node} oder einem anderen Server, der die Anwendung hat:"
        "Envíe los ajustes desde {node}, o desde otro servidor que tenga la aplicación:";
    copy_data(node)
        "On {node}, start the applications. It copies their data; the overview shows how far it \
         is."
        "Sur {node}, démarrez les applications. Il copie leurs données ; la vue d’ensemble \
         montre l’avancement."
        "Starten Sie auf {node} die Anwendungen. Er kopiert ihre Daten; die Übersicht zeigt den \
         Fortschritt."
        "En {node}, inicie las aplicaciones. Copia sus datos; el resumen muestra el avance.";
    finish(node)
        "Delete all bundle files: they hold secrets. Then, on {node} and any other server that \
         stayed:"
        "Supprimez tous les fichiers bundle : ils contiennent des secrets. Puis, sur {node} et \
         tout autre serveur resté en place :"
        "Löschen Sie alle Bundle-Dateien: sie enthalten Geheimnisse. Dann auf {node} und jedem \
         anderen verbliebenen Server:"
        "Borre todos los archivos bundle: contienen secretos. Luego, en {node} y en cualquier \
         otro servidor que se quedó:";
    shut_out()
        "If the old disks may be in other hands, change all passwords and the cluster’s key. \
         This command makes a new key and names the further steps:"
        "Si les anciens disques peuvent être en d’autres mains, changez tous les mots de passe \
         et la clé du cluster. Cette commande crée une clé et indique la suite :"
        "Könnten die alten Platten in fremden Händen sein, ändern Sie alle Passwörter und den \
         Schlüssel des Clusters. Dieser Befehl erzeugt einen neuen und nennt die weiteren \
         Schritte:"
        "Si los discos antiguos pueden estar en otras manos, cambie todas las contraseñas y la \
         clave del clúster. Este comando crea una clave e indica los pasos siguientes:";
}
