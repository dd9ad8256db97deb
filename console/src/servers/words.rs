//! The texts of the Servers page.

pub(super) mod steps;

crate::words::words! {
    all_answer()
        "All servers are responding" "Tous les serveurs répondent"
        "Alle Server antworten" "Todos los servidores responden";
    nothing_lost()
        "All connections between the servers are up."
        "Toutes les connexions entre les serveurs sont actives."
        "Alle Verbindungen zwischen den Servern sind aktiv."
        "Todas las conexiones entre los servidores están activas.";
    single()
        "No second server yet" "Pas encore de second serveur"
        "Noch kein zweiter Server" "Aún no hay un segundo servidor";
    single_remedy()
        "If this server fails, no other can take over. Failover requires a cluster of two servers."
        "Si ce serveur tombe en panne, aucun autre ne peut prendre le relais. Le basculement \
         nécessite un cluster de deux serveurs."
        "Fällt dieser Server aus, kann kein anderer übernehmen. Ein Failover erfordert einen \
         Cluster aus zwei Servern."
        "Si este servidor falla, ningún otro puede tomar el relevo. La conmutación por error \
         requiere un clúster de dos servidores.";
    is_silent(node)
        "{node} is not responding" "{node} est injoignable"
        "{node} antwortet nicht" "{node} no responde";
    silent_remedy()
        "The server is powered off, the Havre service is not running, or the network is down. See \
         the recovery steps below."
        "Le serveur est éteint, le service Havre est arrêté ou le réseau est coupé. Suivez la \
         procédure de rétablissement ci-dessous."
        "Der Server ist ausgeschaltet, der Havre-Dienst läuft nicht oder das Netzwerk ist \
         unterbrochen. Die Schritte zur Behebung stehen unten."
        "El servidor está apagado, el servicio Havre no está en ejecución o la red está caída. \
         Siga los pasos de recuperación que figuran abajo.";
    network_lost(network)
        "Heartbeats are missing on the network “{network}”"
        "Perte de heartbeats sur le réseau « {network} »"
        "Im Netzwerk „{network}“ fehlen Heartbeats"
        "Faltan latidos en la red «{network}»";
    network_remedy(port)
        "Check the cables and switch of that network, and that UDP port {port} is open in both \
         directions."
        "Vérifiez les câbles et le commutateur de ce réseau, et assurez-vous que le port UDP \
         {port} est ouvert dans les deux sens."
        "Prüfen Sie Kabel und Switch dieses Netzwerks und ob UDP-Port {port} in beide Richtungen \
         offen ist."
        "Revise los cables y el switch de esa red, y compruebe que el puerto UDP {port} esté \
         abierto en ambos sentidos.";
    witness_silent()
        "The witness is not responding" "Le témoin est injoignable"
        "Der Witness antwortet nicht" "El testigo no responde";
    witness_cloned()
        "The witness has a clone" "Le témoin a un clone"
        "Der Witness hat einen Klon" "El testigo tiene un clon";
    witness_remedy()
        "If a server fails now, applications that depend on the witness may stop. See the \
         recovery steps below."
        "Si un serveur tombe en panne maintenant, les applications qui dépendent du témoin \
         risquent de s’arrêter. Suivez la procédure de rétablissement ci-dessous."
        "Fällt jetzt ein Server aus, können Anwendungen ausfallen, die den Witness benötigen. Die \
         Schritte zur Behebung stehen unten."
        "Si ahora falla un servidor, las aplicaciones que dependen del testigo pueden detenerse. \
         Siga los pasos de recuperación que figuran abajo.";
    port_closed(node, port)
        "{node} sends heartbeats but is not responding on port {port}"
        "{node} envoie des heartbeats mais ne répond pas sur le port {port}"
        "{node} sendet Heartbeats, antwortet aber nicht auf Port {port}"
        "{node} envía latidos, pero no responde en el puerto {port}";
    port_remedy(port)
        "Commands and settings cannot reach this server. Failover is not affected. If this \
         persists, open TCP port {port} between the servers."
        "Les commandes et les réglages ne parviennent pas à ce serveur. Le basculement n’est pas \
         affecté. Si cela persiste, ouvrez le port TCP {port} entre les serveurs."
        "Befehle und Einstellungen erreichen diesen Server nicht. Das Failover ist davon nicht \
         betroffen. Hält der Zustand an, öffnen Sie TCP-Port {port} zwischen den Servern."
        "Los comandos y los ajustes no llegan a este servidor. La conmutación por error no se ve \
         afectada. Si persiste, abra el puerto TCP {port} entre los servidores.";
    connections() "Connections" "Connexions" "Verbindungen" "Conexiones";
    says(node) "Seen from {node}" "Vu depuis {node}" "Aus Sicht von {node}" "Visto desde {node}";
    heard_on(node, network)
        "Heartbeat from {node} OK (network “{network}”)"
        "Heartbeat de {node} OK (réseau « {network} »)"
        "Heartbeat von {node} OK (Netzwerk „{network}“)"
        "Latido de {node} OK (red «{network}»)";
    not_heard_on(node, network)
        "No heartbeat from {node} (network “{network}”)"
        "Pas de heartbeat de {node} (réseau « {network} »)"
        "Kein Heartbeat von {node} (Netzwerk „{network}“)"
        "Sin latido de {node} (red «{network}»)";
    no_heartbeats()
        "No application on this server uses heartbeats"
        "Aucune application de ce serveur n’utilise de heartbeat"
        "Keine Anwendung auf diesem Server verwendet Heartbeats"
        "Ninguna aplicación de este servidor usa latidos";
    witness_answers()
        "The witness is responding" "Le témoin répond"
        "Der Witness antwortet" "El testigo responde";
    no_witness()
        "No witness is in use" "Aucun témoin n’est utilisé"
        "Kein Witness in Verwendung" "No se usa ningún testigo";
    cannot_be_asked()
        "No information: the server is not responding"
        "Aucune information : le serveur est injoignable"
        "Keine Angaben: Der Server antwortet nicht"
        "Sin información: el servidor no responde";
    last_answer() "Last response:" "Dernière réponse :" "Letzte Antwort:" "Última respuesta:";
    copying(module, sent, speed)
        "Resyncing {module}: {sent} sent at {speed}/s"
        "Resynchronisation de {module} : {sent} envoyés à {speed}/s"
        "Resynchronisierung von {module}: {sent} mit {speed}/s übertragen"
        "Resincronizando {module}: {sent} enviados a {speed}/s";
    runs_apart(module)
        "{module} has been running here without the other server since:"
        "{module} fonctionne ici sans l’autre serveur depuis :"
        "{module} läuft hier ohne den anderen Server seit:"
        "{module} funciona aquí sin el otro servidor desde:";
    server() "Server" "Serveur" "Server" "Servidor";
    version() "Version" "Version" "Version" "Versión";
    clock() "Clock" "Horloge" "Uhr" "Reloj";
    room() "Free space" "Espace libre" "Freier Speicherplatz" "Espacio libre";
    certificate() "Certificate" "Certificat" "Zertifikat" "Certificado";
    not_known() "unknown" "inconnu" "unbekannt" "desconocido";
    other_version(node)
        "Differs from the version on {node}. Update the older one."
        "Version différente de celle de {node}. Mettez à jour la plus ancienne."
        "Weicht von der Version auf {node} ab. Aktualisieren Sie die ältere."
        "Distinta de la versión de {node}. Actualice la más antigua.";
    reference() "reference" "référence" "Referenz" "referencia";
    same_time(node)
        "in sync with {node}" "synchronisée avec {node}"
        "synchron mit {node}" "sincronizado con {node}";
    ahead(span, node)
        "{span} ahead of {node}: check NTP." "{span} d’avance sur {node} : vérifiez NTP."
        "{span} vor {node}: prüfen Sie NTP." "{span} por delante de {node}: revise NTP.";
    behind(span, node)
        "{span} behind {node}: check NTP." "{span} de retard sur {node} : vérifiez NTP."
        "{span} hinter {node}: prüfen Sie NTP." "{span} por detrás de {node}: revise NTP.";
    data_of(module) "{module} data" "Données de {module}" "Daten von {module}" "Datos de {module}";
    state_and_logs()
        "State and logs" "État et journaux" "Zustand und Protokolle" "Estado y registros";
    evacuate()
        "Evacuate or return to service" "Évacuer ou remettre en service"
        "Evakuieren oder wieder in Betrieb nehmen" "Evacuar o volver a poner en servicio";
    nearly_full()
        "Almost full: free up space." "Presque plein : libérez de l’espace."
        "Fast voll: Geben Sie Speicherplatz frei." "Casi lleno: libere espacio.";
    until(date)
        "valid until {date}" "valide jusqu’au {date}" "gültig bis {date}" "válido hasta el {date}";
    renew()
        "Replication stops when this certificate expires. To renew it, run:"
        "La réplication s’arrêtera à l’expiration de ce certificat. Pour le renouveler, exécutez :"
        "Läuft dieses Zertifikat ab, stoppt die Replikation. Erneuern Sie es mit:"
        "La replicación se detendrá cuando caduque este certificado. Para renovarlo, ejecute:";
    save_for_support()
        "Download support archive" "Télécharger l’archive de support"
        "Support-Archiv herunterladen" "Descargar el archivo de soporte";
    trust()
        "Trust this console in your browser" "Approuver cette console dans votre navigateur"
        "Dieser Konsole im Browser vertrauen" "Confiar en esta consola en el navegador";
    about_support()
        "An administrator can download the logs and settings of all servers as one file. It \
         contains names and addresses, but no keys or values of variables."
        "Un administrateur peut télécharger les journaux et les réglages de tous les serveurs en \
         un seul fichier. Celui-ci contient les noms et les adresses, mais ni les clés ni les \
         valeurs des variables."
        "Administratoren können die Protokolle und Einstellungen aller Server als eine Datei \
         herunterladen. Sie enthält Namen und Adressen, aber keine Schlüssel und keine \
         Variablenwerte."
        "Un administrador puede descargar los registros y ajustes de todos los servidores en un \
         único archivo. Contiene nombres y direcciones, pero no claves ni valores de variables.";
}
