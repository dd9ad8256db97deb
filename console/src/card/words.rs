//! The texts of the card that shows an application's servers.

crate::words::words! {
    catches_up() "resyncing" "resynchronisation" "Resynchronisierung" "resincronizando";
    changes()
        "Starting or stopping" "Démarrage ou arrêt en cours"
        "Wird gestartet oder gestoppt" "Iniciándose o deteniéndose";
    compared(percent, sent)
        "About {percent} % compared, {sent} of changes sent"
        "Environ {percent} % comparés, {sent} de modifications envoyés"
        "Etwa {percent} % verglichen, {sent} an Änderungen übertragen"
        "Aprox. {percent} % comparado, {sent} de cambios enviados";
    replicating()
        "synchronous replication" "réplication synchrone"
        "synchrone Replikation" "replicación síncrona";
    drained(count)
        "Accepts no new clients; open connections: {count}"
        "N’accepte plus de nouveaux clients ; connexions ouvertes : {count}"
        "Nimmt keine neuen Clients an; offene Verbindungen: {count}"
        "No acepta clientes nuevos; conexiones abiertas: {count}";
    folders()
        "Replicated folders:" "Dossiers répliqués :" "Replizierte Ordner:" "Carpetas replicadas:";
    follows() "Secondary" "Secondaire" "Sekundärserver" "Secundario";
    heartbeat_ok() "heartbeat OK" "heartbeat OK" "Heartbeat OK" "latido OK";
    may_be_old()
        "Data may be out of date" "Données peut-être obsolètes"
        "Daten möglicherweise veraltet" "Datos posiblemente desactualizados";
    no_contact() "no heartbeat" "pas de heartbeat" "kein Heartbeat" "sin latido";
    not_configured()
        "Application not configured" "Application non configurée"
        "Anwendung nicht konfiguriert" "Aplicación no configurada";
    not_ready()
        "Not ready to take over yet" "Pas encore prêt à prendre le relais"
        "Noch nicht bereit zur Übernahme" "Aún no está listo para el relevo";
    not_up_to_date()
        "Data not up to date" "Données non à jour" "Daten nicht aktuell" "Datos no actualizados";
    only_heard()
        "Heartbeat only, no detailed status" "Heartbeat seul, pas d’état détaillé"
        "Nur Heartbeat, kein detaillierter Status" "Hay latido, pero no estado detallado";
    parted()
        "Split brain: the other server’s changes are missing"
        "Split-brain : il manque les modifications de l’autre serveur"
        "Split-Brain: Die Änderungen des anderen Servers fehlen"
        "Split-brain: faltan los cambios del otro servidor";
    last_response()
        "Last response:" "Dernière réponse :" "Letzte Antwort:" "Última respuesta:";
    power_or_network()
        "Check power and network." "Vérifiez l’alimentation et le réseau."
        "Prüfen Sie Stromversorgung und Netzwerk." "Compruebe la alimentación y la red.";
    ready()
        "Ready to take over" "Prêt à prendre le relais"
        "Bereit zur Übernahme" "Listo para el relevo";
    runs()
        "Running the application" "Exécute l’application"
        "Führt die Anwendung aus" "Ejecuta la aplicación";
    share(percent)
        "{percent} % of clients" "{percent} % des clients"
        "{percent} % der Clients" "{percent} % de los clientes";
    should_run()
        "Should be running the application" "Devrait exécuter l’application"
        "Sollte die Anwendung ausführen" "Debería ejecutar la aplicación";
    silent() "Not responding" "Injoignable" "Antwortet nicht" "No responde";
    stopped() "Stopped" "Arrêté" "Gestoppt" "Detenido";
    up_to_date() "Data up to date" "Données à jour" "Daten aktuell" "Datos al día";
    users_use(address)
        "users connect to {address}" "les utilisateurs se connectent à {address}"
        "Benutzer verbinden sich mit {address}" "los usuarios se conectan a {address}";
    waits() "Waiting" "En attente" "Wartet" "En espera";
    use_witness()
        "Re-enable the witness" "Réactiver le témoin"
        "Witness wieder aktivieren" "Reactivar el testigo";
}
