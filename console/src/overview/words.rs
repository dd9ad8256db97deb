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
    users_use(address)
        "users connect to {address}" "les utilisateurs se connectent à {address}"
        "Benutzer verbinden sich mit {address}" "los usuarios se conectan a {address}";
    not_configured()
        "Does not have the application" "N’a pas l’application"
        "Hat die Anwendung nicht" "No tiene la aplicación";
    silent() "Silent" "Muet" "Antwortet nicht" "No responde";
    stopped() "Stopped" "Arrêté" "Gestoppt" "Detenido";
    ready()
        "Ready to take over" "Prêt à prendre le relais"
        "Bereit zur Übernahme" "Listo para el relevo";
    follows()
        "Follows the other server" "Suit l’autre serveur"
        "Folgt dem anderen Server" "Sigue al otro servidor";
    not_ready()
        "Cannot take over yet" "Ne peut pas encore prendre le relais"
        "Kann noch nicht übernehmen" "Aún no puede tomar el relevo";
    changes()
        "Starting or stopping" "Démarre ou s’arrête"
        "Startet oder stoppt" "Arrancando o deteniéndose";
    waits() "Waits" "Attend" "Wartet" "Espera";
    runs()
        "Runs the application" "Exécute l’application"
        "Führt die Anwendung aus" "Ejecuta la aplicación";
    should_run()
        "Should run the application" "Devrait exécuter l’application"
        "Sollte die Anwendung ausführen" "Debería ejecutar la aplicación";
    only_heard()
        "Known only by its heartbeats" "Connu seulement par ses signaux de vie"
        "Nur durch seine Lebenszeichen bekannt" "Solo se conoce por sus señales de vida";
    power_or_network()
        "Power, network or system?" "Alimentation, réseau ou système ?"
        "Strom, Netzwerk oder System?" "¿Alimentación, red o sistema?";
    up_to_date() "Data up to date" "Données à jour" "Daten aktuell" "Datos al día";
    may_be_old()
        "Data may miss later changes" "Des modifications récentes peuvent manquer"
        "Spätere Änderungen können fehlen" "Pueden faltar cambios recientes";
    not_up_to_date()
        "Data not up to date" "Données non à jour" "Daten nicht aktuell" "Datos no actualizados";
    share(percent)
        "{percent} % of the clients" "{percent} % des clients"
        "{percent} % der Clients" "{percent} % de los clientes";
    drained(count)
        "Takes no new clients; connections left: {count}"
        "Ne prend plus de nouveaux clients ; connexions restantes : {count}"
        "Nimmt keine neuen Clients an; offene Verbindungen: {count}"
        "No acepta clientes nuevos; conexiones restantes: {count}";
    no_contact() "no contact" "pas de contact" "kein Kontakt" "sin contacto";
    catches_up()
        "bringing up to date" "mise à jour en cours" "wird nachgeführt" "poniéndose al día";
    copied_at_once()
        "every change is copied at once" "chaque modification est copiée aussitôt"
        "jede Änderung wird sofort kopiert" "cada cambio se copia al instante";
    hear_each_other()
        "they hear each other" "ils s’entendent" "sie hören einander" "se oyen entre sí";
    compared(percent, sent)
        "About {percent} % compared; {sent} differed and were sent"
        "Environ {percent} % comparés ; {sent} différaient et ont été envoyés"
        "Etwa {percent} % verglichen; {sent} wichen ab und wurden gesendet"
        "Cerca del {percent} % comparado; {sent} diferían y se han enviado";
    parted()
        "Data lack the other server’s changes"
        "Il manque les modifications de l’autre serveur"
        "Den Daten fehlen die Änderungen des anderen Servers"
        "Faltan los cambios del otro servidor";
}
