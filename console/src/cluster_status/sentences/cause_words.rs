//! Causes of verdicts, each followed by its remedy.

use crate::words::words;

words! {
    pair(primary, secondary)
        "It runs on {primary}. If that server fails now, {secondary} goes on with the same data."
        "Elle tourne sur {primary}. Si ce serveur tombe en panne, {secondary} continue avec les \
         mêmes données."
        "Sie läuft auf {primary}. Fällt dieser Server jetzt aus, macht {secondary} mit denselben \
         Daten weiter."
        "Se ejecuta en {primary}. Si ese servidor falla ahora, {secondary} continúa con los mismos \
         datos.";
    farm(count)
        "{count} servers share its clients. If one fails, the rest take its clients over."
        "{count} serveurs se partagent ses clients. Si l’un tombe en panne, ses clients sont \
         repris."
        "{count} Server teilen sich die Clients. Fällt einer aus, werden seine Clients übernommen."
        "{count} servidores se reparten sus clientes. Si uno falla, el resto asume sus clientes.";
    two_primaries()
        "The servers lost each other’s heartbeats, and each now changes its own data."
        "Les serveurs ne reçoivent plus leurs signaux de vie, et chacun modifie ses propres \
         données."
        "Die Server hören einander nicht mehr, und jeder ändert nun seine eigenen Daten."
        "Los servidores dejaron de oírse y ahora cada uno modifica sus propios datos.";
    stop_one()
        "Choose the server that goes on and stop the other one. Then repair the network between \
         them."
        "Choisissez le serveur qui continue et arrêtez l’autre. Réparez ensuite le réseau entre \
         eux."
        "Wählen Sie den Server, der weitermacht, und stoppen Sie den anderen. Reparieren Sie dann \
         das Netz dazwischen."
        "Elija el servidor que continúa y detenga el otro. Después repare la red entre ellos.";
    nobody_answers()
        "None of its servers answers."
        "Aucun de ses serveurs ne répond."
        "Keiner ihrer Server antwortet."
        "Ninguno de sus servidores responde.";
    look_at_servers()
        "Check their power and network, and that the havre service runs on them."
        "Vérifiez leur alimentation, leur réseau, et que le service havre y tourne."
        "Prüfen Sie Strom und Netz, und ob dort der Dienst havre läuft."
        "Compruebe su alimentación, su red y que el servicio havre se ejecute en ellos.";
    says(node, state)
        "{node} says that it is {state}."
        "{node} se dit {state}."
        "{node} meldet {state}."
        "{node} dice estar en {state}.";
    contradiction()
        "These states do not fit together."
        "Ces états sont incompatibles."
        "Diese Zustände passen nicht zusammen."
        "Estos estados son incompatibles.";
    first_start()
        "Havre does not know yet which server has the right data."
        "Havre ne sait pas encore quel serveur a les bonnes données."
        "Havre weiß noch nicht, welcher Server die richtigen Daten hat."
        "Havre aún no sabe qué servidor tiene los datos correctos.";
    choose_first()
        "Choose that server. Its data replace those of the other one."
        "Choisissez ce serveur. Ses données remplacent celles de l’autre."
        "Wählen Sie diesen Server. Seine Daten ersetzen die des anderen."
        "Elija ese servidor. Sus datos sustituyen a los del otro.";
    diverged()
        "Each server ran the application without the other. Havre cannot know which changes matter \
         to you."
        "Chaque serveur a fait tourner l’application sans l’autre. Havre ne peut pas savoir \
         quelles modifications comptent pour vous."
        "Jeder Server hat die Anwendung ohne den anderen betrieben. Havre kann nicht wissen, \
         welche Änderungen Ihnen wichtig sind."
        "Cada servidor ejecutó la aplicación sin el otro. Havre no puede saber qué cambios le \
         importan.";
    choose()
        "Choose the server whose data you keep. The other one’s differing files are kept aside."
        "Choisissez le serveur dont vous gardez les données. Les fichiers différents de l’autre \
         sont mis de côté."
        "Wählen Sie den Server, dessen Daten Sie behalten. Abweichende Dateien des anderen werden \
         beiseitegelegt."
        "Elija el servidor cuyos datos conserva. Los archivos distintos del otro se guardan \
         aparte.";
    all_stopped()
        "It is stopped on every server."
        "Elle est arrêtée sur tous les serveurs."
        "Sie ist auf allen Servern gestoppt."
        "Está detenida en todos los servidores.";
    start_all()
        "Start it on all servers."
        "Démarrez-la sur tous les serveurs."
        "Starten Sie sie auf allen Servern."
        "Iníciela en todos los servidores.";
    stopped(node)
        "The application is stopped on {node}."
        "L’application est arrêtée sur {node}."
        "Die Anwendung ist auf {node} gestoppt."
        "La aplicación está detenida en {node}.";
    start_on(node)
        "Start it on {node}."
        "Démarrez-la sur {node}."
        "Starten Sie sie auf {node}."
        "Iníciela en {node}.";
    gave_up(node, reason)
        "Havre stopped the application on {node} after a failure ({reason})."
        "Havre a arrêté l’application sur {node} après une panne ({reason})."
        "Havre hat die Anwendung auf {node} nach einem Fehler gestoppt ({reason})."
        "Havre detuvo la aplicación en {node} tras un fallo ({reason}).";
    start_failed(script, node)
        "The script {script} failed on {node}."
        "Le script {script} a échoué sur {node}."
        "Das Skript {script} ist auf {node} fehlgeschlagen."
        "El script {script} falló en {node}.";
    read_log(node)
        "Read the log of {node}, repair the cause, then start the application there again."
        "Lisez le journal de {node}, corrigez la cause, puis redémarrez-y l’application."
        "Lesen Sie das Protokoll von {node}, beheben Sie die Ursache und starten Sie die Anwendung \
         dort neu."
        "Lea el registro de {node}, corrija la causa y vuelva a iniciar allí la aplicación.";
    check_fails(node, found)
        "A check fails on {node} ({found}), so the application may not work there."
        "Un contrôle échoue sur {node} ({found}) ; l’application peut ne pas y fonctionner."
        "Auf {node} schlägt eine Prüfung fehl ({found}); die Anwendung arbeitet dort womöglich \
         nicht."
        "Una comprobación falla en {node} ({found}); puede que la aplicación no funcione allí.";
    havre_repairs()
        "Havre acts by itself if this lasts. If it comes back, read the log."
        "Havre agit de lui-même si cela dure. Si cela se répète, lisez le journal."
        "Hält das an, greift Havre selbst ein. Kommt es wieder, lesen Sie das Protokoll."
        "Havre actúa por sí solo si persiste. Si se repite, lea el registro.";
    silent(node)
        "{node} is silent."
        "{node} ne répond plus."
        "{node} meldet sich nicht."
        "{node} no responde.";
    get_back(node)
        "Check power and network of {node}, and that the havre service runs there."
        "Vérifiez l’alimentation et le réseau de {node}, et que le service havre y tourne."
        "Prüfen Sie Strom und Netz von {node}, und ob dort der Dienst havre läuft."
        "Compruebe la alimentación y la red de {node}, y que el servicio havre se ejecute allí.";
    not_heard(node)
        "{node} is switched on, but heartbeats do not pass between the servers."
        "{node} est allumé, mais les signaux de vie ne passent pas entre les serveurs."
        "{node} ist eingeschaltet, aber zwischen den Servern kommen keine Lebenszeichen durch."
        "{node} está encendido, pero las señales de vida no pasan entre los servidores.";
    repair_heartbeats()
        "Check cables and firewalls between the servers: heartbeats (UDP) must pass both ways."
        "Vérifiez câbles et pare-feu entre les serveurs : les signaux de vie (UDP) doivent passer \
         dans les deux sens."
        "Prüfen Sie Kabel und Firewalls zwischen den Servern: Lebenszeichen (UDP) müssen in beide \
         Richtungen durchkommen."
        "Revise cables y cortafuegos entre los servidores: las señales de vida (UDP) deben pasar \
         en ambos sentidos.";
    waits_unasked(node)
        "{node} waits, and cannot be asked why."
        "{node} attend, et on ne peut pas lui demander pourquoi."
        "{node} wartet und lässt sich nicht nach dem Grund fragen."
        "{node} espera y no se le puede preguntar por qué.";
    ask_there(node)
        "Open the console of {node}, or run “havre state” there."
        "Ouvrez la console de {node}, ou lancez-y « havre state »."
        "Öffnen Sie die Konsole von {node} oder rufen Sie dort „havre state“ auf."
        "Abra la consola de {node} o ejecute allí «havre state».";
    not_configured(node)
        "{node} lacks this application, or has other settings for it."
        "{node} n’a pas cette application, ou l’a avec d’autres réglages."
        "Auf {node} fehlt diese Anwendung, oder sie hat dort andere Einstellungen."
        "{node} no tiene esta aplicación o la tiene con otros ajustes.";
    resynchronising(node)
        "{node} is being brought up to date."
        "{node} est en cours de mise à jour."
        "{node} wird auf den neuesten Stand gebracht."
        "{node} se está poniendo al día.";
    leave_on(node)
        "Nothing to do: wait, and leave {node} on."
        "Rien à faire : attendez et laissez {node} allumé."
        "Nichts zu tun: Warten Sie und lassen Sie {node} eingeschaltet."
        "No hay que hacer nada: espere y deje {node} encendido.";
    trouble(node, problem)
        "{node} reports a problem: {problem}."
        "{node} signale un problème : {problem}."
        "{node} meldet ein Problem: {problem}."
        "{node} informa de un problema: {problem}.";
    repair(node)
        "Repair that. If this message stays, stop and start the application on {node}."
        "Corrigez-le. Si ce message reste, arrêtez puis démarrez l’application sur {node}."
        "Beheben Sie es. Bleibt diese Meldung, stoppen und starten Sie die Anwendung auf {node}."
        "Corríjalo. Si este mensaje persiste, detenga e inicie la aplicación en {node}.";
    failover_off(node)
        "{node} has all data, but automatic takeover is switched off."
        "{node} a toutes les données, mais la reprise automatique est désactivée."
        "{node} hat alle Daten, aber die automatische Übernahme ist abgeschaltet."
        "{node} tiene todos los datos, pero el relevo automático está desactivado.";
    switch_failover_on(node)
        "Switch automatic takeover on for {node} when maintenance is over."
        "Réactivez la reprise automatique sur {node} à la fin de la maintenance."
        "Schalten Sie die automatische Übernahme auf {node} nach der Wartung ein."
        "Active el relevo automático en {node} al terminar el mantenimiento.";
    witness_silent(nodes)
        "The witness does not answer {nodes}. Without it, a server cannot go on when the other one \
         fails."
        "Le témoin ne répond pas à {nodes}. Sans lui, un serveur ne peut pas continuer si l’autre \
         tombe en panne."
        "Der Zeuge antwortet {nodes} nicht. Ohne ihn kann ein Server nicht weitermachen, wenn der \
         andere ausfällt."
        "El testigo no responde a {nodes}. Sin él, un servidor no puede continuar si el otro \
         falla.";
    repair_witness()
        "Check that the witness machine is on, that “havre witness” runs there, and that its UDP \
         port is open."
        "Vérifiez que la machine témoin est allumée, que « havre witness » y tourne et que son \
         port UDP est ouvert."
        "Prüfen Sie, ob der Rechner des Zeugen an ist, dort „havre witness“ läuft und sein \
         UDP-Port offen ist."
        "Compruebe que la máquina testigo esté encendida, que ejecute «havre witness» y que su \
         puerto UDP esté abierto.";
    witness_behind(node)
        "{node} has all data, but the witness has not recorded that yet."
        "{node} a toutes les données, mais le témoin ne l’a pas encore enregistré."
        "{node} hat alle Daten, aber der Zeuge hat das noch nicht vermerkt."
        "{node} tiene todos los datos, pero el testigo aún no lo ha registrado.";
    await_witness()
        "Wait a moment. If this lasts, check disk and network of the witness."
        "Patientez un instant. Si cela dure, vérifiez le disque et le réseau du témoin."
        "Warten Sie einen Moment. Dauert es an, prüfen Sie Platte und Netz des Zeugen."
        "Espere un momento. Si persiste, revise el disco y la red del testigo.";
    drained(node)
        "{node} takes no new clients."
        "{node} ne prend pas de nouveaux clients."
        "{node} nimmt keine neuen Clients an."
        "{node} no acepta clientes nuevos.";
    undrain(node)
        "Let {node} take clients again when maintenance is over."
        "Laissez {node} reprendre des clients à la fin de la maintenance."
        "Lassen Sie {node} nach der Wartung wieder Clients annehmen."
        "Deje que {node} vuelva a aceptar clientes al terminar el mantenimiento.";
    single_server()
        "This application is set up without a second server."
        "Cette application est configurée sans second serveur."
        "Diese Anwendung ist ohne zweiten Server eingerichtet."
        "Esta aplicación está configurada sin un segundo servidor.";
    overdue(node)
        "{node} has just stopped answering, and users may be waiting."
        "{node} vient de cesser de répondre, et les utilisateurs attendent peut-être."
        "{node} antwortet seit Kurzem nicht mehr, und Benutzer warten vielleicht."
        "{node} acaba de dejar de responder y puede que los usuarios estén esperando.";
    await_timeout(span)
        "Wait: Havre gives a server up after {span} of silence."
        "Patientez : Havre abandonne un serveur après {span} de silence."
        "Warten Sie: Havre gibt einen Server nach {span} Stille auf."
        "Espere: Havre da por perdido un servidor tras {span} de silencio.";
}
