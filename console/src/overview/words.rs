//! The words of the overview.

crate::words::words! {
    nothing_yet()
        "Nothing is protected yet" "Rien n’est encore protégé"
        "Noch ist nichts geschützt" "Todavía no hay nada protegido";
    admin_sets_up()
        "The servers are joined. An admin chooses the application to protect."
        "Les serveurs sont reliés. Un administrateur choisit l’application à protéger."
        "Die Server sind verbunden. Ein Admin wählt die Anwendung, die geschützt wird."
        "Los servidores están unidos. Un administrador elige la aplicación que se protege.";
    protect_one()
        "Protect an application" "Protéger une application"
        "Eine Anwendung schützen" "Proteger una aplicación";
    all_protected(count)
        "Your {count} applications are protected" "Vos {count} applications sont protégées"
        "Ihre {count} Anwendungen sind geschützt" "Sus {count} aplicaciones están protegidas";
    all_go_on()
        "If a server fails now, each of them goes on."
        "Si un serveur tombe maintenant, chacune continue."
        "Fällt jetzt ein Server aus, läuft jede von ihnen weiter."
        "Si un servidor falla ahora, todas siguen funcionando.";
    get_back(node)
        "How to get {node} back" "Comment rétablir {node}"
        "So kommt {node} zurück" "Cómo recuperar {node}";
    get_witness()
        "How to get the witness back" "Comment rétablir le témoin"
        "So kommt der Zeuge zurück" "Cómo recuperar el testigo";
    who_hears()
        "See who hears whom" "Voir qui entend qui" "Sehen, wer wen hört" "Ver quién oye a quién";
    choose_data()
        "Choose the right data…" "Choisir les bonnes données…"
        "Die richtigen Daten wählen…" "Elegir los datos correctos…";
    last_resort()
        "Last resort: run with the data at hand…"
        "Dernier recours : utiliser les données disponibles…"
        "Letzter Ausweg: mit den vorhandenen Daten starten…"
        "Último recurso: usar los datos disponibles…";
    details()
        "Details and actions" "Détails et actions" "Details und Aktionen" "Detalles y acciones";
    what_happened()
        "What happened here" "Ce qui s’est passé" "Was hier geschah" "Qué ha pasado aquí";
}
