//! The texts of the card.

crate::words::words! {
    catches_up()
        "bringing up to date" "mise à jour en cours" "wird nachgeführt" "poniéndose al día";
    changes()
        "Starting or stopping" "Démarre ou s’arrête"
        "Startet oder stoppt" "Arrancando o deteniéndose";
    compared(percent, sent)
        "About {percent} % compared; {sent} differed and were sent"
        "Environ {percent} % comparés ; {sent} différaient et ont été envoyés"
        "Etwa {percent} % verglichen; {sent} wichen ab und wurden gesendet"
        "Cerca del {percent} % comparado; {sent} diferían y se han enviado";
    copied_at_once()
        "every change is copied at once" "chaque modification est copiée aussitôt"
        "jede Änderung wird sofort kopiert" "cada cambio se copia al instante";
    drained(count)
        "Takes no new clients; connections left: {count}"
        "Ne prend plus de nouveaux clients ; connexions restantes : {count}"
        "Nimmt keine neuen Clients an; offene Verbindungen: {count}"
        "No acepta clientes nuevos; conexiones restantes: {count}";
    follows()
        "Follows the other server" "Suit l’autre serveur"
        "Folgt dem anderen Server" "Sigue al otro servidor";
    hear_each_other()
        "they hear each other" "ils s’entendent" "sie hören einander" "se oyen entre sí";
    may_be_old()
        "Data may miss later changes" "Des modifications récentes peuvent manquer"
        "Spätere Änderungen können fehlen" "Pueden faltar cambios recientes";
    no_contact() "no contact" "pas de contact" "kein Kontakt" "sin contacto";
    not_configured()
        "Does not have the application" "N’a pas l’application"
        "Hat die Anwendung nicht" "No tiene la aplicación";
    not_ready()
        "Cannot take over yet" "Ne peut pas encore prendre le relais"
        "Kann noch nicht übernehmen" "Aún no puede tomar el relevo";
    not_up_to_date()
        "Data not up to date" "Données non à jour" "Daten nicht aktuell" "Datos no actualizados";
    only_heard()
        "Known only by its heartbeats" "Connu seulement par ses signaux de vie"
        "Nur durch seine Lebenszeichen bekannt" "Solo se conoce por sus señales de vida";
    parted()
        "Data lack the other server’s changes"
        "Il manque les modifications de l’autre serveur"
        "Den Daten fehlen die Änderungen des anderen Servers"
        "Faltan los cambios del otro servidor";
    power_or_network()
        "Power, network or system?" "Alimentation, réseau ou système ?"
        "Strom, Netzwerk oder System?" "¿Alimentación, red o sistema?";
    ready()
        "Ready to take over" "Prêt à prendre le relais"
        "Bereit zur Übernahme" "Listo para el relevo";
    runs()
        "Runs the application" "Exécute l’application"
        "Führt die Anwendung aus" "Ejecuta la aplicación";
    share(percent)
        "{percent} % of the clients" "{percent} % des clients"
        "{percent} % der Clients" "{percent} % de los clientes";
    should_run()
        "Should run the application" "Devrait exécuter l’application"
        "Sollte die Anwendung ausführen" "Debería ejecutar la aplicación";
    silent() "Silent" "Muet" "Antwortet nicht" "No responde";
    stopped() "Stopped" "Arrêté" "Gestoppt" "Detenido";
    up_to_date() "Data up to date" "Données à jour" "Daten aktuell" "Datos al día";
    users_use(address)
        "users connect to {address}" "les utilisateurs se connectent à {address}"
        "Benutzer verbinden sich mit {address}" "los usuarios se conectan a {address}";
    waits() "Waits" "Attend" "Wartet" "Espera";
    use_witness()
        "Use the witness again" "Réactiver le témoin" "Den Zeugen wieder verwenden"
        "Usar de nuevo el testigo";
}
