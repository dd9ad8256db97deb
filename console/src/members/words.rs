//! The texts of the page that changes the cluster's members.

crate::words::words! {
    title() "Change the cluster" "Modifier le cluster" "Cluster ändern" "Modificar el clúster";
    explanation()
        "The applications keep running during these changes. A mirrored application that gets a \
         new secondary is unprotected until that server is in sync."
        "Les applications continuent de tourner pendant ces modifications. Une application en \
         miroir qui change de secondaire n’est pas protégée avant la synchronisation de celui-ci."
        "Die Anwendungen laufen während dieser Änderungen weiter. Eine gespiegelte Anwendung mit \
         neuem Sekundärserver ist ungeschützt, bis dieser synchronisiert ist."
        "Las aplicaciones siguen funcionando durante estos cambios. Una aplicación en espejo \
         que cambia de secundario queda desprotegida hasta que este se sincroniza.";
    member() "Member" "Membre" "Mitglied" "Miembro";
    server() "Server" "Serveur" "Server" "Servidor";
    witness() "Witness" "Témoin" "Witness" "Testigo";
    network() "Network" "Réseau" "Netzwerk" "Red";
    networks()
        "Networks and addresses" "Réseaux et adresses"
        "Netzwerke und Adressen" "Redes y direcciones";
    addresses() "Addresses" "Adresses" "Adressen" "Direcciones";
    applications() "Applications" "Applications" "Anwendungen" "Aplicaciones";
    last_change() "Last change" "Dernière modification" "Letzte Änderung" "Último cambio";
    applied() "Applied" "Appliquée" "Übernommen" "Aplicado";
    applying() "Being applied" "En cours" "Wird übernommen" "Aplicándose";
    not_received()
        "Not confirmed yet" "Pas encore confirmée"
        "Noch nicht bestätigt" "Aún sin confirmar";
    in_progress()
        "The change is not complete:" "La modification n’est pas terminée :"
        "Die Änderung ist noch nicht abgeschlossen:" "El cambio no ha terminado:";
    own_node(node)
        "To replace or remove {node}, open this page on a server that you are keeping."
        "Pour remplacer ou retirer {node}, ouvrez cette page sur un serveur que vous conservez."
        "Um {node} zu ersetzen oder zu entfernen, öffnen Sie diese Seite auf einem der \
         verbleibenden Server."
        "Para sustituir o retirar {node}, abra esta página en un servidor que vaya a conservar.";
    also_remove(node)
        "Also remove {node}, which does not respond and would block this change"
        "Retirer aussi {node}, qui ne répond pas et bloquerait cette modification"
        "Auch {node} entfernen, da er nicht antwortet und diese Änderung blockieren würde"
        "Retirar también {node}, que no responde y bloquearía este cambio";
    read_code()
        "Install and start Havre on the new machine. This command then prints its setup code:"
        "Installez et démarrez Havre sur la nouvelle machine. Cette commande affiche ensuite son \
         code de configuration :"
        "Installieren und starten Sie Havre auf dem neuen Rechner. Dieser Befehl zeigt dann \
         seinen Einrichtungscode an:"
        "Instale e inicie Havre en el nuevo equipo. Este comando muestra después su código de \
         configuración:";
    node_name()
        "Name of the new server" "Nom du nouveau serveur"
        "Name des neuen Servers" "Nombre del nuevo servidor";
    address_on(network)
        "Address on the network “{network}”" "Adresse sur le réseau « {network} »"
        "Adresse im Netzwerk „{network}“" "Dirección en la red «{network}»";
    address_of(node)
        "Address of {node}" "Adresse de {node}"
        "Adresse von {node}" "Dirección de {node}";
    new_address() "New address" "Nouvelle adresse" "Neue Adresse" "Nueva dirección";
    network_name() "Name of the network" "Nom du réseau" "Name des Netzwerks" "Nombre de la red";
    add_node() "Add a server" "Ajouter un serveur" "Server hinzufügen" "Añadir un servidor";
    about_adding()
        "The new server runs no application until you move one to it."
        "Le nouveau serveur n’exécute aucune application tant que vous n’y en déplacez pas une."
        "Der neue Server führt keine Anwendung aus, bis Sie eine dorthin verschieben."
        "El nuevo servidor no ejecuta ninguna aplicación hasta que traslade una a él.";
    replace_node(node) "Replace {node}" "Remplacer {node}" "{node} ersetzen" "Sustituir {node}";
    about_replacing(node)
        "Switch {node} off for good, and install the applications’ software on the new machine. \
         The new machine takes the name {node}, and receives the applications’ settings and \
         data."
        "Éteignez {node} définitivement et installez les logiciels des applications sur la \
         nouvelle machine. Celle-ci prend le nom {node} et reçoit les paramètres et les données \
         des applications."
        "Schalten Sie {node} endgültig aus und installieren Sie die Software der Anwendungen auf \
         dem neuen Rechner. Er übernimmt den Namen {node} und erhält die Einstellungen und Daten \
         der Anwendungen."
        "Apague {node} definitivamente e instale el software de las aplicaciones en el nuevo \
         equipo. Este toma el nombre {node} y recibe la configuración y los datos de las \
         aplicaciones.";
    remove_node(node) "Remove {node}" "Retirer {node}" "{node} entfernen" "Retirar {node}";
    about_removing(node)
        "Move all applications away from {node} first. Afterwards, uninstall Havre on it or \
         switch it off."
        "Déplacez d’abord toutes les applications hors de {node}. Ensuite, désinstallez-y Havre \
         ou éteignez-le."
        "Verschieben Sie zuerst alle Anwendungen von {node} weg. Deinstallieren Sie danach Havre \
         dort oder schalten Sie den Server aus."
        "Traslade primero todas las aplicaciones fuera de {node}. Después, desinstale Havre en \
         él o apáguelo.";
    place(module)
        "Choose the servers of {module}" "Choisir les serveurs de {module}"
        "Server für {module} wählen" "Elegir los servidores de {module}";
    about_placing()
        "A mirror needs two servers, and must keep its primary. Install the application’s \
         software on the new secondary first. The previous secondary keeps its files, which are \
         no longer updated."
        "Un miroir nécessite deux serveurs et doit conserver son primaire. Installez d’abord le \
         logiciel de l’application sur le nouveau secondaire. L’ancien secondaire conserve ses \
         fichiers, qui ne sont plus mis à jour."
        "Ein Spiegel braucht zwei Server und muss seinen Primärserver behalten. Installieren Sie \
         zuerst die Software der Anwendung auf dem neuen Sekundärserver. Der bisherige behält \
         seine Dateien, die nicht mehr aktualisiert werden."
        "Un espejo necesita dos servidores y debe conservar su primario. Instale primero el \
         software de la aplicación en el nuevo secundario. El secundario anterior conserva sus \
         archivos, que dejan de actualizarse.";
    add_witness() "Add a witness" "Ajouter un témoin" "Witness hinzufügen" "Añadir un testigo";
    replace_witness()
        "Replace the witness" "Remplacer le témoin"
        "Witness ersetzen" "Sustituir el testigo";
    about_witness()
        "The witness is any small third machine that is always on. The servers must reach its \
         UDP port 4799."
        "Le témoin est une troisième machine, même modeste, toujours allumée. Les serveurs \
         doivent pouvoir joindre son port UDP 4799."
        "Der Witness ist ein beliebiger kleiner dritter Rechner, der immer läuft. Die Server \
         müssen seinen UDP-Port 4799 erreichen."
        "El testigo es un tercer equipo, aunque sea modesto, siempre encendido. Los servidores \
         deben alcanzar su puerto UDP 4799.";
    move_witness()
        "Change the address of the witness" "Changer l’adresse du témoin"
        "Adresse des Witness ändern" "Cambiar la dirección del testigo";
    remove_witness()
        "Remove the witness" "Retirer le témoin"
        "Witness entfernen" "Retirar el testigo";
    without_witness()
        "Without a witness, a network failure between the servers can make both run the \
         application (split brain)."
        "Sans témoin, une coupure réseau entre les serveurs peut faire tourner l’application sur \
         les deux (split-brain)."
        "Ohne Witness kann ein Netzwerkausfall zwischen den Servern dazu führen, dass beide die \
         Anwendung ausführen (Split-Brain)."
        "Sin testigo, un corte de red entre los servidores puede hacer que ambos ejecuten la \
         aplicación (split-brain).";
    set_address()
        "Change the address of a server" "Changer l’adresse d’un serveur"
        "Adresse eines Servers ändern" "Cambiar la dirección de un servidor";
    about_address()
        "First add the new address to the machine, beside its old address. Remove the old \
         address after every member has applied the change."
        "Ajoutez d’abord la nouvelle adresse à la machine, en plus de l’ancienne. Retirez \
         l’ancienne une fois la modification appliquée par tous les membres."
        "Geben Sie dem Rechner zuerst die neue Adresse zusätzlich zur alten. Entfernen Sie die \
         alte erst, wenn alle Mitglieder die Änderung übernommen haben."
        "Añada primero la nueva dirección al equipo, junto a la anterior. Quite la anterior \
         cuando todos los miembros hayan aplicado el cambio.";
    add_network() "Add a network" "Ajouter un réseau" "Netzwerk hinzufügen" "Añadir una red";
    about_network()
        "Enter the addresses that the servers already have on that network. An application uses \
         the network once its settings have a heartbeat on it."
        "Saisissez les adresses que les serveurs ont déjà sur ce réseau. Une application utilise \
         le réseau dès que ses paramètres y définissent un heartbeat."
        "Geben Sie die Adressen ein, die die Server in diesem Netzwerk bereits haben. Eine \
         Anwendung nutzt das Netzwerk, sobald ihre Einstellungen dort einen Heartbeat vorsehen."
        "Indique las direcciones que los servidores ya tienen en esa red. Una aplicación usa la \
         red en cuanto su configuración define un heartbeat en ella.";
    unchanged(why)
        "Nothing was changed: {why}" "Rien n’a été modifié : {why}"
        "Es wurde nichts geändert: {why}" "No se ha cambiado nada: {why}";
    still_running(node)
        "{node} is still running. Switch it off first, or add the new server and move the \
         applications to it."
        "{node} fonctionne encore. Éteignez-le d’abord, ou ajoutez le nouveau serveur et \
         déplacez-y les applications."
        "{node} läuft noch. Schalten Sie ihn zuerst aus, oder fügen Sie den neuen Server hinzu \
         und verschieben Sie die Anwendungen dorthin."
        "{node} sigue funcionando. Apáguelo primero, o añada el nuevo servidor y traslade a él \
         las aplicaciones.";
    not_confirmed(why)
        "The cluster has made the change, but the new machine has not joined. Replace that \
         member again. {why}"
        "Le cluster a effectué la modification, mais la nouvelle machine ne l’a pas rejoint. \
         Remplacez de nouveau ce membre. {why}"
        "Der Cluster hat die Änderung vorgenommen, aber der neue Rechner ist nicht beigetreten. \
         Ersetzen Sie dieses Mitglied erneut. {why}"
        "El clúster ha hecho el cambio, pero el nuevo equipo no se ha unido. Vuelva a sustituir \
         ese miembro. {why}";
    reload()
        "This form is incomplete. Reload the page."
        "Ce formulaire est incomplet. Rechargez la page."
        "Dieses Formular ist unvollständig. Laden Sie die Seite neu."
        "Este formulario está incompleto. Vuelva a cargar la página.";
}
