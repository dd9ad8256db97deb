//! The words of an application's screen and of the questions before actions.

crate::words::words! {
    actions() "Actions" "Actions" "Aktionen" "Acciones";
    more_actions()
        "When something is stuck" "Quand quelque chose bloque"
        "Wenn etwas klemmt" "Cuando algo se atasca";
    move_to(node) "Move to {node}" "Déplacer vers {node}" "Auf {node} verlegen" "Mover a {node}";
    restart(node)
        "Restart on {node}" "Redémarrer sur {node}" "Auf {node} neu starten" "Reiniciar en {node}";
    start(node) "Start on {node}" "Démarrer sur {node}" "Auf {node} starten" "Iniciar en {node}";
    start_all()
        "Start on all servers" "Démarrer sur tous les serveurs"
        "Auf allen Servern starten" "Iniciar en todos los servidores";
    stop(node) "Stop on {node}" "Arrêter sur {node}" "Auf {node} stoppen" "Detener en {node}";
    stop_all() "Stop everywhere" "Arrêter partout" "Überall stoppen" "Detener en todos";
    force_stop(node)
        "End by force on {node}" "Arrêter de force sur {node}"
        "Auf {node} Ende erzwingen" "Forzar la parada en {node}";
    copy_again(node)
        "Copy all data to {node} again" "Recopier toutes les données vers {node}"
        "Alle Daten neu auf {node} kopieren" "Volver a copiar todos los datos a {node}";
    drain(node)
        "Take clients off {node}" "Retirer les clients de {node}"
        "Clients von {node} abziehen" "Retirar los clientes de {node}";
    undrain(node)
        "Give {node} clients again" "Redonner des clients à {node}"
        "{node} wieder Clients geben" "Volver a dar clientes a {node}";
    moving(node)
        "The application stops, and starts on {node}. Users wait meanwhile. Nothing is lost."
        "L’application s’arrête, puis démarre sur {node}. Les utilisateurs attendent pendant ce \
         temps. Rien n’est perdu."
        "Die Anwendung stoppt und startet auf {node}. Benutzer warten so lange. Nichts geht \
         verloren."
        "La aplicación se detiene y arranca en {node}. Los usuarios esperan mientras tanto. No \
         se pierde nada.";
    restarting(node)
        "The application stops and starts again on {node}. Its users wait meanwhile."
        "L’application s’arrête et redémarre sur {node}. Ses utilisateurs attendent."
        "Die Anwendung stoppt und startet wieder auf {node}. Ihre Benutzer warten so lange."
        "La aplicación se detiene y vuelve a arrancar en {node}. Sus usuarios esperan.";
    starting()
        "Havre finds the right role for each server. Nothing is lost."
        "Havre trouve le bon rôle pour chaque serveur. Rien n’est perdu."
        "Havre findet für jeden Server die richtige Rolle. Nichts geht verloren."
        "Havre encuentra el papel adecuado para cada servidor. No se pierde nada.";
    away_until_started()
        "Nobody can use the application until you start it."
        "Personne ne peut utiliser l’application tant que vous ne la démarrez pas."
        "Niemand kann die Anwendung benutzen, bis Sie sie starten."
        "Nadie podrá usar la aplicación hasta que usted la inicie.";
    forcing()
        "Unsaved work may be lost." "Le travail non enregistré peut être perdu."
        "Nicht gespeicherte Arbeit kann verloren gehen." "El trabajo sin guardar puede perderse.";
    copying(node)
        "All data are compared and corrected on {node}, which cannot take over until that is \
         done. With much data it takes hours. Users go on working."
        "Toutes les données sont comparées et corrigées sur {node}, qui ne peut pas prendre le \
         relais d’ici là. Cela peut durer des heures. Les utilisateurs continuent de travailler."
        "Alle Daten werden verglichen und auf {node} berichtigt; bis dahin ist keine Übernahme \
         möglich. Bei vielen Daten dauert das Stunden. Benutzer arbeiten weiter."
        "Todos los datos se comparan y se corrigen en {node}, que hasta entonces no puede tomar \
         el relevo. Puede tardar horas. Los usuarios siguen trabajando.";
    draining(node)
        "New clients go to the other servers; those of {node} finish there."
        "Les nouveaux clients vont aux autres serveurs ; ceux de {node} y terminent."
        "Neue Clients gehen zu den anderen Servern; die von {node} arbeiten dort zu Ende."
        "Los clientes nuevos van a los otros servidores; los de {node} terminan allí.";
    undraining(node)
        "{node} takes its share of new clients."
        "{node} prend sa part des nouveaux clients."
        "{node} nimmt seinen Teil der neuen Clients."
        "{node} toma su parte de los clientes nuevos.";
    other_takes_over(other, node)
        "{other} takes over, and users wait meanwhile. No protection until you start {node}."
        "{other} prend le relais, et les utilisateurs attendent. Pas de protection tant que vous \
         ne démarrez pas {node}."
        "{other} übernimmt, Benutzer warten so lange. Kein Schutz, bis Sie {node} starten."
        "{other} toma el relevo y los usuarios esperan. Sin protección hasta que inicie {node}.";
    other_may_not(other)
        "{other} may not take over now: then nobody can use the application. Better move it \
         first."
        "{other} risque de ne pas prendre le relais : l’application serait alors inutilisable. \
         Déplacez-la d’abord."
        "{other} übernimmt jetzt vielleicht nicht: dann steht die Anwendung. Verlegen Sie sie \
         besser zuerst."
        "Puede que {other} no tome el relevo: nadie podría usar la aplicación. Es mejor moverla \
         antes.";
    unnoticed(node)
        "Users notice nothing, but {node} gives no protection until you start it."
        "Les utilisateurs ne remarquent rien, mais {node} ne protège plus tant que vous ne le \
         démarrez pas."
        "Benutzer merken nichts, aber {node} schützt erst wieder, wenn Sie ihn starten."
        "Los usuarios no notan nada, pero {node} no protege hasta que usted lo inicie.";
    others_go_on(node)
        "The application goes on elsewhere. The users of {node} must connect again."
        "L’application continue ailleurs. Les utilisateurs de {node} doivent se reconnecter."
        "Die Anwendung läuft anderswo weiter. Benutzer von {node} müssen sich neu verbinden."
        "La aplicación sigue en otro servidor. Los usuarios de {node} deben reconectarse.";
    question(module, action)
        "{module}: {action}?" "{module} : {action} ?" "{module}: {action}?" "{module}: ¿{action}?";
    waited(spans)
        "How long they waited lately: {spans}." "Leurs dernières attentes : {spans}."
        "So lange warteten sie zuletzt: {spans}." "Sus últimas esperas: {spans}.";
    change_nothing() "Change nothing" "Ne rien changer" "Nichts ändern" "No cambiar nada";
    has_changed()
        "The situation has changed since you were asked, so nothing was done. Look at the \
         overview and decide again."
        "La situation a changé depuis la question : rien n’a été fait. Regardez la vue \
         d’ensemble et décidez à nouveau."
        "Die Lage hat sich seit der Frage geändert, daher wurde nichts getan. Sehen Sie in die \
         Übersicht und entscheiden Sie neu."
        "La situación ha cambiado desde la pregunta, así que no se ha hecho nada. Mire el \
         resumen y decida de nuevo.";
    does_not_answer(node)
        "Not possible: {node} does not answer." "Impossible : {node} ne répond pas."
        "Nicht möglich: {node} antwortet nicht." "No es posible: {node} no responde.";
    not_done(node, why)
        "{node} has not done it: {why}" "{node} ne l’a pas fait : {why}"
        "{node} hat es nicht getan: {why}" "{node} no lo ha hecho: {why}";
    watched() "What is watched" "Ce qui est surveillé" "Was überwacht wird" "Qué se vigila";
    process(name) "Process {name}" "Processus {name}" "Prozess {name}" "Proceso {name}";
    heartbeats(name)
        "Heartbeats ({name})" "Signaux de vie ({name})"
        "Lebenszeichen ({name})" "Señales de vida ({name})";
    port(name) "Port of {name}" "Port de {name}" "Port von {name}" "Puerto de {name}";
    network_card(name)
        "Network card {name}" "Carte réseau {name}" "Netzwerkkarte {name}" "Tarjeta de red {name}";
    address(name) "Address {name}" "Adresse {name}" "Adresse {name}" "Dirección {name}";
    witness() "Witness" "Témoin" "Zeuge" "Testigo";
    in_order() "in order" "en ordre" "in Ordnung" "correcto";
    no_answer() "does not answer" "ne répond pas" "antwortet nicht" "no responde";
    not_known() "not known" "inconnu" "unbekannt" "desconocido";
    fails_since() "failing since" "en échec depuis le" "gestört seit" "falla desde el";
    not_watched()
        "not watched here now" "pas surveillé ici en ce moment"
        "hier zurzeit nicht überwacht" "ahora no se vigila aquí";
    maintenance() "Maintenance" "Maintenance" "Wartung" "Mantenimiento";
    maintenance_is()
        "While you work on the application, Havre does not check or restart it. Data are still \
         copied. It ends by itself."
        "Pendant votre intervention, Havre ne vérifie ni ne redémarre l’application. Les données \
         restent copiées. La maintenance prend fin d’elle-même."
        "Während Sie an der Anwendung arbeiten, prüft Havre sie nicht und startet sie nicht neu. \
         Daten werden weiter kopiert. Die Wartung endet von selbst."
        "Mientras trabaja en la aplicación, Havre no la comprueba ni la reinicia. Los datos se \
         siguen copiando. Termina por sí solo.";
    no_takeover()
        "No automatic takeover either (no protection meanwhile)"
        "Pas de relais automatique non plus (aucune protection entre-temps)"
        "Auch keine automatische Übernahme (so lange kein Schutz)"
        "Tampoco relevo automático (sin protección mientras tanto)";
    duration() "Duration" "Durée" "Dauer" "Duración";
    begin_maintenance()
        "Begin maintenance" "Commencer la maintenance"
        "Wartung beginnen" "Iniciar el mantenimiento";
    end_maintenance()
        "End maintenance now" "Terminer la maintenance"
        "Wartung jetzt beenden" "Terminar el mantenimiento";
    paused_until(node)
        "{node} is in maintenance until" "{node} est en maintenance jusqu’au"
        "{node} ist in Wartung bis" "{node} está en mantenimiento hasta el";
    paused_for_ever(node)
        "On {node}, checks or the takeover were switched off without an end."
        "Sur {node}, les contrôles ou le relais ont été désactivés sans limite."
        "Auf {node} wurden Prüfungen oder die Übernahme unbefristet abgeschaltet."
        "En {node} se han desactivado las comprobaciones o el relevo sin límite.";
    still_stopping(node)
        "The stop on {node} is not confirmed, so no copy has begun. See the overview."
        "L’arrêt sur {node} n’est pas confirmé : aucune copie n’a commencé. Voyez la vue \
         d’ensemble."
        "Der Stopp auf {node} ist nicht bestätigt, daher hat keine Kopie begonnen. Siehe \
         Übersicht."
        "La parada en {node} no está confirmada: no ha empezado ninguna copia. Vea el resumen.";
}
