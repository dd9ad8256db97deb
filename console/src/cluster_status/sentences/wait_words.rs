//! Why a node waits, and the remedies.

use crate::words::words;

words! {
    transition(node)
        "{node} is starting, stopping or changing its role."
        "{node} démarre, s’arrête ou change de rôle."
        "{node} startet, stoppt oder wechselt gerade die Rolle."
        "{node} se está iniciando, deteniendo o cambiando de función.";
    boot_hold(node)
        "{node} was restarted, and waits some seconds so that the application cannot run twice."
        "{node} a redémarré et attend quelques secondes pour que l’application ne tourne pas en \
         double."
        "{node} wurde neu gestartet und wartet einige Sekunden, damit die Anwendung nicht doppelt \
         läuft."
        "{node} se reinició y espera unos segundos para que la aplicación no se ejecute dos veces.";
    be_patient()
        "Wait a moment. If this lasts, read the log."
        "Patientez un instant. Si cela dure, lisez le journal."
        "Warten Sie einen Moment. Dauert es an, lesen Sie das Protokoll."
        "Espere un momento. Si persiste, lea el registro.";
    not_up_to_date(node)
        "{node} waits for the other server, which may have newer data."
        "{node} attend l’autre serveur, qui a peut-être des données plus récentes."
        "{node} wartet auf den anderen Server, der neuere Daten haben kann."
        "{node} espera al otro servidor, que puede tener datos más recientes.";
    half_copied(node)
        "{node} waits: copying was interrupted, so its data are partly old and partly new."
        "{node} attend : la copie a été interrompue, ses données mêlent donc ancien et récent."
        "{node} wartet: Das Kopieren wurde unterbrochen, seine Daten sind teils alt, teils neu."
        "{node} espera: la copia se interrumpió y sus datos son en parte antiguos y en parte \
         nuevos.";
    failover_off(node)
        "{node} did not take over, because automatic takeover is switched off."
        "{node} n’a pas pris le relais, car la reprise automatique est désactivée."
        "{node} hat nicht übernommen, weil die automatische Übernahme abgeschaltet ist."
        "{node} no tomó el relevo porque el relevo automático está desactivado.";
    not_in_sync(node)
        "{node} waits: the witness knows that the other server has newer data."
        "{node} attend : le témoin sait que l’autre serveur a des données plus récentes."
        "{node} wartet: Der Zeuge weiß, dass der andere Server neuere Daten hat."
        "{node} espera: el testigo sabe que el otro servidor tiene datos más recientes.";
    start_other()
        "Switch the other server on, or repair its network, and start the application there: then \
         nothing is lost."
        "Allumez l’autre serveur ou réparez son réseau, et démarrez-y l’application : rien ne sera \
         perdu."
        "Schalten Sie den anderen Server ein oder reparieren Sie sein Netz, und starten Sie dort \
         die Anwendung: Dann geht nichts verloren."
        "Encienda el otro servidor o repare su red, e inicie allí la aplicación: así no se pierde \
         nada.";
    never_started(node)
        "{node} waits: it has never held the application’s data."
        "{node} attend : il n’a jamais détenu les données de l’application."
        "{node} wartet: Er hatte die Daten der Anwendung noch nie."
        "{node} espera: nunca ha tenido los datos de la aplicación.";
    start_or_choose()
        "Start the server that has them. At the first start, choose the server with the right \
         data."
        "Démarrez le serveur qui les a. Au premier démarrage, choisissez le serveur qui a les \
         bonnes données."
        "Starten Sie den Server, der sie hat. Wählen Sie beim ersten Start den Server mit den \
         richtigen Daten."
        "Inicie el servidor que los tiene. En el primer inicio, elija el servidor con los datos \
         correctos.";
    peer_not_ready(node)
        "{node} waits until the other server runs the application."
        "{node} attend que l’autre serveur fasse tourner l’application."
        "{node} wartet, bis die Anwendung auf dem anderen Server läuft."
        "{node} espera a que el otro servidor ejecute la aplicación.";
    look_at_other()
        "If this lasts, look at the other server, and start the application there."
        "Si cela dure, examinez l’autre serveur et démarrez-y l’application."
        "Dauert es an, sehen Sie nach dem anderen Server und starten Sie dort die Anwendung."
        "Si persiste, revise el otro servidor e inicie allí la aplicación.";
    no_quorum(node)
        "{node} reaches neither the other server nor the witness. It waits, because the \
         application may still run over there."
        "{node} ne joint ni l’autre serveur ni le témoin. Il attend, car l’application tourne \
         peut-être encore là-bas."
        "{node} erreicht weder den anderen Server noch den Zeugen. Er wartet, weil die Anwendung \
         drüben noch laufen könnte."
        "{node} no alcanza ni al otro servidor ni al testigo. Espera porque la aplicación podría \
         seguir ejecutándose allí.";
    fenced(node)
        "{node} lost the right to run the application, and ended it so that it cannot run twice."
        "{node} a perdu le droit de faire tourner l’application et l’a arrêtée pour qu’elle ne \
         tourne pas en double."
        "{node} darf die Anwendung nicht mehr betreiben und hat sie beendet, damit sie nicht \
         doppelt läuft."
        "{node} perdió el derecho a ejecutar la aplicación y la detuvo para que no se ejecute dos \
         veces.";
    repair_network(node)
        "Check the network of {node}, and bring the other server or the witness back."
        "Vérifiez le réseau de {node} et rétablissez l’autre serveur ou le témoin."
        "Prüfen Sie das Netz von {node} und bringen Sie den anderen Server oder den Zeugen zurück."
        "Revise la red de {node} y recupere el otro servidor o el testigo.";
    lease_held(node, holder)
        "{node} waits: the witness says that {holder} may still run the application."
        "{node} attend : selon le témoin, l’application tourne peut-être encore sur {holder}."
        "{node} wartet: Laut dem Zeugen läuft die Anwendung womöglich noch auf {holder}."
        "{node} espera: según el testigo, {holder} podría seguir ejecutando la aplicación.";
    look_at_holder(holder)
        "Look at {holder}, and repair the network between the servers."
        "Examinez {holder} et réparez le réseau entre les serveurs."
        "Sehen Sie nach {holder} und reparieren Sie das Netz zwischen den Servern."
        "Revise {holder} y repare la red entre los servidores.";
    diverged(node)
        "{node} waits: it has changes that the other server lacks."
        "{node} attend : il a des modifications que l’autre serveur n’a pas."
        "{node} wartet: Er hat Änderungen, die dem anderen Server fehlen."
        "{node} espera: tiene cambios que le faltan al otro servidor.";
    differs(node)
        "{node} waits: the servers have different settings for this application."
        "{node} attend : les serveurs ont des réglages différents pour cette application."
        "{node} wartet: Die Server haben verschiedene Einstellungen für diese Anwendung."
        "{node} espera: los servidores tienen ajustes distintos para esta aplicación.";
    apply_settings()
        "Apply the right settings to all servers."
        "Appliquez les bons réglages à tous les serveurs."
        "Wenden Sie die richtigen Einstellungen auf allen Servern an."
        "Aplique los ajustes correctos a todos los servidores.";
    other_key(node, other)
        "{node} waits: {other} uses another cluster key, and only one side may serve."
        "{node} attend : {other} utilise une autre clé de cluster, et un seul côté peut servir."
        "{node} wartet: {other} benutzt einen anderen Cluster-Schlüssel, und nur eine Seite darf \
         arbeiten."
        "{node} espera: {other} usa otra clave de clúster y solo un lado puede dar servicio.";
    join_again()
        "Repeat “havre cluster join” on the server with the wrong key."
        "Refaites « havre cluster join » sur le serveur qui a la mauvaise clé."
        "Wiederholen Sie „havre cluster join“ auf dem Server mit dem falschen Schlüssel."
        "Repita «havre cluster join» en el servidor con la clave equivocada.";
    volume(node, error)
        "{node} cannot rely on its data folder: {error}."
        "{node} ne peut pas se fier à son dossier de données : {error}."
        "{node} kann sich auf seinen Datenordner nicht verlassen: {error}."
        "{node} no puede fiarse de su carpeta de datos: {error}.";
    repair_volume(node)
        "Follow the advice in that message. If it has none, check that the disk of {node} is \
         mounted and has room."
        "Suivez le conseil de ce message. S’il n’en donne pas, vérifiez que le disque de {node} \
         est monté et a de la place."
        "Folgen Sie dem Rat in dieser Meldung. Enthält sie keinen, prüfen Sie, ob die Platte von \
         {node} eingehängt ist und Platz hat."
        "Siga el consejo de ese mensaje. Si no da ninguno, compruebe que el disco de {node} está \
         montado y tiene espacio.";
    address(node, error)
        "{node} cannot take the users’ address: {error}."
        "{node} ne peut pas prendre l’adresse des utilisateurs : {error}."
        "{node} kann die Adresse der Benutzer nicht übernehmen: {error}."
        "{node} no puede tomar la dirección de los usuarios: {error}.";
    repair_address(node)
        "Check the network card of {node}, and that no other machine uses that address."
        "Vérifiez la carte réseau de {node}, et qu’aucune autre machine n’utilise cette adresse."
        "Prüfen Sie die Netzwerkkarte von {node}, und dass kein anderes Gerät diese Adresse \
         benutzt."
        "Revise la tarjeta de red de {node} y que ninguna otra máquina use esa dirección.";
    rule(node, rule)
        "{node} waits because of the rule {rule}."
        "{node} attend à cause de la règle {rule}."
        "{node} wartet wegen der Regel {rule}."
        "{node} espera a causa de la regla {rule}.";
    repair_checked()
        "Repair what that rule checks; the server then goes on by itself."
        "Réparez ce que cette règle contrôle ; le serveur reprend alors de lui-même."
        "Reparieren Sie, was diese Regel prüft; dann macht der Server von selbst weiter."
        "Repare lo que comprueba esa regla; el servidor continuará por sí solo.";
    start_or_allow(node)
        "Bring the other server back. Or end the maintenance, which switches the takeover on: \
         with a witness, {node} then takes over and nothing is lost."
        "Rétablissez l’autre serveur. Ou terminez la maintenance, ce qui réactive la reprise : \
         avec un témoin, {node} prend alors le relais sans perte."
        "Bringen Sie den anderen Server zurück. Oder beenden Sie die Wartung, was die Übernahme \
         einschaltet: mit einem Zeugen übernimmt {node} dann ohne Verlust."
        "Recupere el otro servidor. O termine el mantenimiento, lo que activa el relevo: con un \
         testigo, {node} lo toma entonces sin pérdidas.";
}
