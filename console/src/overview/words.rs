//! The texts of the overview page.

crate::words::words! {
    nothing_yet()
        "Nothing is protected yet" "Rien n’est encore protégé"
        "Noch ist nichts geschützt" "Todavía no hay nada protegido";
    admin_sets_up()
        "The servers are connected. An administrator can now choose an application to protect."
        "Les serveurs sont connectés. Un administrateur peut maintenant choisir une application à \
         protéger."
        "Die Server sind verbunden. Ein Administrator kann jetzt eine Anwendung auswählen, die \
         geschützt werden soll."
        "Los servidores están conectados. Un administrador ya puede elegir la aplicación que \
         desea proteger.";
    protect_one()
        "Protect an application" "Protéger une application"
        "Eine Anwendung schützen" "Proteger una aplicación";
    all_go_on()
        "If a server fails, they all remain available."
        "Si un serveur tombe en panne, elles restent toutes disponibles."
        "Fällt ein Server aus, bleiben alle verfügbar."
        "Si falla un servidor, todas siguen disponibles.";
    get_back(node)
        "How to recover {node}" "Comment rétablir {node}"
        "{node} wieder in Betrieb nehmen" "Cómo recuperar {node}";
    get_witness()
        "How to recover the witness" "Comment rétablir le témoin"
        "Witness wieder in Betrieb nehmen" "Cómo recuperar el testigo";
    check_connections()
        "Check the connections" "Vérifier les connexions"
        "Verbindungen prüfen" "Revisar las conexiones";
    application() "Application" "Application" "Anwendung" "Aplicación";
    protection() "Protection" "Protection" "Schutz" "Protección";
    runs_on() "Runs on" "S’exécute sur" "Läuft auf" "Se ejecuta en";
    virtual_address() "Virtual IP" "IP virtuelle" "Virtuelle IP" "IP virtual";
    responds() "Responding" "Joignable" "Antwortet" "Responde";
    not_in_use() "Not in use" "Non utilisé" "Nicht verwendet" "Sin usar";
    witness() "Witness" "Témoin" "Witness" "Testigo";
    no_witness() "No witness" "Aucun témoin" "Kein Witness" "Sin testigo";
    details()
        "Details and actions" "Détails et actions" "Details und Aktionen" "Detalles y acciones";
    what_happened() "View history" "Voir l’historique" "Verlauf anzeigen" "Ver el historial";
}
