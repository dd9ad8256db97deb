//! The texts for the findings of the set-up checks.

crate::words::words! {
    same_version(version)
        "Every server has {version}." "Chaque serveur a {version}."
        "Jeder Server hat {version}." "Todos los servidores tienen {version}.";
    versions_differ(versions)
        "The versions differ ({versions}). Update the older one."
        "Les versions diffèrent ({versions}). Mettez à jour la plus ancienne."
        "Die Versionen sind verschieden ({versions}). Aktualisieren Sie die ältere."
        "Las versiones difieren ({versions}). Actualice la más antigua.";
    not_installed(what, nodes)
        "{what} is missing on {nodes}. Install it there, or correct the settings."
        "{what} manque sur {nodes}. Installez-le, ou corrigez les réglages."
        "{what} fehlt auf {nodes}. Installieren Sie es dort, oder ändern Sie die Einstellungen."
        "Falta {what} en {nodes}. Instálelo allí o corrija los ajustes.";
    failover_after(timeout)
        "A failover begins after {timeout} without heartbeats. You can change this in Settings."
        "Le basculement se déclenche après {timeout} sans heartbeat. Ce délai est modifiable dans \
         les réglages."
        "Ein Failover beginnt nach {timeout} ohne Heartbeat. Sie können das in den Einstellungen \
         ändern."
        "La conmutación por error comienza tras {timeout} sin latidos. Puede cambiarlo en los \
         ajustes.";
    address_free(address)
        "{address} is free: no machine responds at this address."
        "{address} est libre : aucune machine ne répond à cette adresse."
        "{address} ist frei: Unter dieser Adresse antwortet kein Gerät."
        "{address} está libre: ningún equipo responde en esa dirección.";
    address_outside(address, nodes)
        "{address} cannot be used in the networks of {nodes}. Choose an address in the same \
         subnet as the servers."
        "{address} est inutilisable dans les réseaux de {nodes}. Choisissez une adresse du même \
         sous-réseau que les serveurs."
        "{address} ist in den Netzwerken von {nodes} nicht nutzbar. Wählen Sie eine Adresse aus \
         dem Subnetz der Server."
        "{address} no se puede usar en las redes de {nodes}. Elija una dirección de la misma \
         subred que los servidores.";
    starts_at_boot(service, nodes)
        "{service} starts automatically at boot on {nodes}. From now on, only Havre may start it."
        "{service} se lance automatiquement au démarrage de {nodes}. Désormais, seul Havre doit \
         le lancer."
        "{service} startet auf {nodes} automatisch beim Hochfahren. Künftig darf nur Havre den \
         Dienst starten."
        "{service} se inicia automáticamente al arrancar {nodes}. A partir de ahora, únicamente \
         Havre debe iniciarlo.";
    disable_autostart()
        "Turn off automatic start" "Désactiver le démarrage automatique"
        "Automatischen Start deaktivieren" "Desactivar el inicio automático";
    left_to_havre(service)
        "{service} does not start automatically." "{service} ne démarre pas automatiquement."
        "{service} startet nicht automatisch." "{service} no se inicia automáticamente.";
    runs_on(service, nodes)
        "{service} keeps running on {nodes} until Havre takes control of it in the last step."
        "{service} reste en service sur {nodes} jusqu’à ce que Havre en prenne le contrôle, à la \
         dernière étape."
        "{service} läuft auf {nodes} weiter, bis Havre den Dienst im letzten Schritt übernimmt."
        "{service} sigue en ejecución en {nodes} hasta que Havre asuma su control en el último \
         paso.";
    listens_elsewhere(service, nodes)
        "On {nodes}, {service} listens only on addresses other than the virtual IP. If users \
         connect to this service, configure it to listen on all addresses (0.0.0.0)."
        "Sur {nodes}, {service} n’écoute pas sur l’adresse IP virtuelle. Si les utilisateurs se \
         connectent à ce service, configurez-le pour écouter sur toutes les adresses (0.0.0.0)."
        "Auf {nodes} lauscht {service} nicht auf der virtuellen IP-Adresse. Wenn sich Benutzer \
         mit diesem Dienst verbinden, lassen Sie ihn auf allen Adressen lauschen (0.0.0.0)."
        "En {nodes}, {service} no escucha en la dirección IP virtual. Si los usuarios se conectan \
         a este servicio, configúrelo para que escuche en todas las direcciones (0.0.0.0).";
    no_folder(path, nodes)
        "There is no folder {path} on {nodes}." "Le dossier {path} n’existe pas sur {nodes}."
        "Den Ordner {path} gibt es auf {nodes} nicht." "La carpeta {path} no existe en {nodes}.";
    belongs_to_packages(path)
        "System updates may write to {path}. They will fail on the standby server, where the \
         folder is read-only."
        "Les mises à jour du système peuvent écrire dans {path}. Elles échoueront sur le serveur \
         de secours, où ce dossier est en lecture seule."
        "Systemupdates können in {path} schreiben. Auf dem Standby-Server schlagen sie fehl, weil \
         der Ordner dort schreibgeschützt ist."
        "Las actualizaciones del sistema pueden escribir en {path}. Fallarán en el servidor de \
         reserva, donde no se puede escribir en la carpeta.";
    has_room(path)
        "Every server has room for {path}."
        "Chaque serveur a assez d’espace pour {path}."
        "Jeder Server hat genug Speicherplatz für {path}."
        "Todos los servidores tienen espacio para {path}.";
    no_room(node, amount, path)
        "{node} lacks {amount} of free space for a copy of {path}. Free up space on that server."
        "Il manque {amount} d’espace libre sur {node} pour une copie de {path}. Libérez de \
         l’espace sur ce serveur."
        "Auf {node} fehlen {amount} Speicherplatz für eine Kopie von {path}. Geben Sie dort \
         Speicherplatz frei."
        "En {node} faltan {amount} de espacio libre para una copia de {path}. Libere espacio en \
         ese servidor.";
    same_owner(path)
        "The owner of {path} has the same ID on all servers."
        "Le propriétaire de {path} a le même identifiant sur tous les serveurs."
        "Der Eigentümer von {path} hat auf allen Servern dieselbe ID."
        "El propietario de {path} tiene el mismo ID en todos los servidores.";
    other_owner(owner, number, list, node, others)
        "{owner} has ID {number} in {list} on {node}, but not on {others}, where the replicated \
         files would get the wrong owner. Make the IDs match (usermod -u, groupmod -g)."
        "{owner} a l’identifiant {number} dans {list} sur {node}, mais pas sur {others}, où les \
         fichiers répliqués auraient le mauvais propriétaire. Alignez les identifiants (usermod \
         -u, groupmod -g)."
        "{owner} hat in {list} auf {node} die ID {number}, auf {others} jedoch nicht. Dort hätten \
         die replizierten Dateien den falschen Eigentümer. Gleichen Sie die IDs an (usermod -u, \
         groupmod -g)."
        "{owner} tiene el ID {number} en {list} de {node}, pero no en {others}, donde los \
         archivos replicados tendrían un propietario incorrecto. Iguale los ID (usermod -u, \
         groupmod -g).";
    file_equal(path)
        "{path} is the same on all servers." "{path} est identique sur tous les serveurs."
        "{path} ist auf allen Servern gleich." "{path} es igual en todos los servidores.";
    file_differs(path)
        "{path} differs between the servers, so different rules would apply after a failover."
        "{path} diffère d’un serveur à l’autre : d’autres règles s’appliqueraient après un \
         basculement."
        "{path} unterscheidet sich zwischen den Servern; nach einem Failover würden andere Regeln \
         gelten."
        "{path} difiere entre los servidores: tras una conmutación por error se aplicarían otras \
         reglas.";
    use_file_of(node)
        "Use the file from {node}" "Utiliser le fichier de {node}"
        "Die Datei von {node} verwenden" "Usar el archivo de {node}";
    admits_nobody()
        "PostgreSQL will listen on the virtual IP address, but pg_hba.conf does not allow remote \
         connections."
        "PostgreSQL écoutera sur l’adresse IP virtuelle, mais pg_hba.conf n’autorise aucune \
         connexion distante."
        "PostgreSQL wird auf der virtuellen IP-Adresse lauschen, aber pg_hba.conf erlaubt keine \
         Verbindungen von anderen Rechnern."
        "PostgreSQL escuchará en la dirección IP virtual, pero pg_hba.conf no permite conexiones \
         remotas.";
    admit_neighbours()
        "Allow the local network, with passwords" "Autoriser le réseau local, avec mot de passe"
        "Lokales Netzwerk mit Passwort zulassen" "Permitir la red local, con contraseña";
    watch_process(name)
        "Monitor {name} instead" "Surveiller plutôt {name}"
        "Stattdessen {name} überwachen" "Supervisar {name} en su lugar";
    persist_redis()
        "Write every change to disk (recommended)"
        "Écrire chaque modification sur le disque (recommandé)"
        "Jede Änderung auf den Datenträger schreiben (empfohlen)"
        "Escribir cada cambio en el disco (recomendado)";
    accept_loss()
        "Accept that a failover may lose writes"
        "Accepter qu’un basculement puisse perdre des écritures"
        "Akzeptieren, dass ein Failover Schreibvorgänge verlieren kann"
        "Aceptar que una conmutación por error pueda perder escrituras";
}
