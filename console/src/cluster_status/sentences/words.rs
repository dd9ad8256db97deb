//! The texts for the headlines of verdicts, and for the advice that accompanies them.

use crate::words::words;

words! {
    protected() "Protected" "Protégée" "Geschützt" "Protegida";
    unprotected() "Not protected" "Non protégée" "Nicht geschützt" "Sin protección";
    not_running() "Not running" "Hors service" "Läuft nicht" "Fuera de servicio";
    unknown() "Unknown" "État inconnu" "Unbekannt" "Estado desconocido";
    runs_twice() "Split brain" "Split-brain" "Split-Brain" "Split-brain";
    is_protected()
        "Your application is protected" "Votre application est protégée"
        "Ihre Anwendung ist geschützt" "Su aplicación está protegida";
    is_unprotected()
        "Running, but not protected" "En service, mais sans protection"
        "Läuft, ist aber nicht geschützt" "En servicio, pero sin protección";
    unprotected_for(time)
        "Running, but not protected for about another {time}"
        "En service, mais sans protection pendant encore environ {time}"
        "Läuft, ist aber noch etwa {time} nicht geschützt"
        "En servicio, pero sin protección durante unos {time} más";
    one_server()
        "Running on one server only" "En service sur un seul serveur"
        "Läuft nur auf einem Server" "En servicio en un único servidor";
    is_not_running()
        "The application is not running" "L’application est hors service"
        "Die Anwendung läuft nicht" "La aplicación está fuera de servicio";
    is_not_running_nearby()
        "The application is not running on any reachable server"
        "L’application est hors service sur tous les serveurs joignables"
        "Die Anwendung läuft auf keinem erreichbaren Server"
        "La aplicación está fuera de servicio en todos los servidores accesibles";
    is_stopped()
        "The application is stopped" "L’application est arrêtée"
        "Die Anwendung ist gestoppt" "La aplicación está detenida";
    not_started_yet()
        "The application has not been started yet" "L’application n’a pas encore été démarrée"
        "Die Anwendung wurde noch nicht gestartet" "La aplicación aún no se ha iniciado";
    is_unknown()
        "The state of the application is unknown" "L’état de l’application est inconnu"
        "Der Zustand der Anwendung ist unbekannt" "Se desconoce el estado de la aplicación";
    disagree()
        "The servers report conflicting states"
        "Les serveurs signalent des états contradictoires"
        "Die Server melden widersprüchliche Zustände"
        "Los servidores notifican estados contradictorios";
    fails_a_check()
        "Started, but a check is failing" "Démarrée, mais un contrôle échoue"
        "Gestartet, aber eine Prüfung schlägt fehl" "Iniciada, pero falla una comprobación";
    must_choose()
        "Choose which data to keep" "Choisissez les données à conserver"
        "Wählen Sie, welche Daten erhalten bleiben" "Elija qué datos conservar";
    act_now()
        "Act now: the application is running on both servers"
        "Intervention urgente : l’application tourne sur les deux serveurs"
        "Sofort handeln: Die Anwendung läuft auf beiden Servern"
        "Actúe de inmediato: la aplicación se está ejecutando en ambos servidores";
    if_it_fails(node)
        "If {node} fails now, the application may be unavailable."
        "Si {node} tombe en panne maintenant, l’application risque d’être indisponible."
        "Fällt {node} jetzt aus, ist die Anwendung womöglich nicht mehr verfügbar."
        "Si {node} falla ahora, la aplicación puede quedar fuera de servicio.";
    if_it_fails_unheard(node)
        "If {node} stops now, the other server may continue with older data."
        "Si {node} s’arrête maintenant, l’autre serveur peut continuer avec des données anciennes."
        "Stoppt {node} jetzt, arbeitet der andere Server möglicherweise mit älteren Daten weiter."
        "Si {node} se detiene ahora, el otro servidor puede continuar con datos más antiguos.";
    last_resort()
        "If that is not possible, you can continue with the available data, but changes may be \
         lost."
        "Si c’est impossible, vous pouvez continuer avec les données disponibles, au risque de \
         perdre des modifications."
        "Ist das nicht möglich, können Sie mit den vorhandenen Daten weiterarbeiten; dabei können \
         Änderungen verloren gehen."
        "Si no es posible, puede continuar con los datos disponibles, aunque podrían perderse \
         cambios.";
    member_missing(node)
        "{node} is unavailable. The other servers are carrying the load."
        "{node} est indisponible. Les autres serveurs assurent la charge."
        "{node} ist nicht verfügbar. Die anderen Server tragen die Last."
        "{node} no está disponible. Los demás servidores asumen la carga.";
    unasked(node)
        "{node} sends heartbeats but does not respond to requests. Check that the port between \
         the servers is open (TCP 9453 by default)."
        "{node} envoie des heartbeats mais ne répond pas aux requêtes. Vérifiez que le port entre \
         les serveurs est ouvert (TCP 9453 par défaut)."
        "{node} sendet Heartbeats, antwortet aber nicht auf Anfragen. Prüfen Sie, ob der Port \
         zwischen den Servern offen ist (Standard: TCP 9453)."
        "{node} envía latidos, pero no responde a las peticiones. Compruebe que el puerto entre \
         los servidores esté abierto (TCP 9453 por defecto).";
    resource_down(resource, node)
        "The check {resource} is failing on {node}."
        "Le contrôle {resource} est en échec sur {node}."
        "Die Prüfung {resource} schlägt auf {node} fehl."
        "La comprobación {resource} está fallando en {node}.";
    network_down(network)
        "No heartbeats arrive on the network {network}. Check its cables and switch."
        "Aucun heartbeat n’arrive par le réseau {network}. Vérifiez ses câbles et son commutateur."
        "Über das Netzwerk {network} kommen keine Heartbeats an. Prüfen Sie Kabel und Switch."
        "No llegan latidos por la red {network}. Revise sus cables y su switch.";
    checks_off(node)
        "Checks are disabled on {node}, so an application failure there may go unnoticed."
        "Des contrôles sont désactivés sur {node} : une panne de l’application peut y passer \
         inaperçue."
        "Auf {node} sind Prüfungen deaktiviert; ein Ausfall der Anwendung kann dort unbemerkt \
         bleiben."
        "Hay comprobaciones desactivadas en {node}: un fallo de la aplicación puede pasar \
         inadvertido.";
    quarantined_folders(files, node, place)
        "{files} file(s) that differed on {node} are quarantined in {place}."
        "{files} fichier(s) divergent(s) de {node} sont en quarantaine dans {place}."
        "{files} abweichende Datei(en) von {node} liegen unter {place} in Quarantäne."
        "{files} archivo(s) divergente(s) de {node} están en cuarentena en {place}.";
    decide_resync()
        "Decide which files the application needs, then confirm the resync."
        "Décidez de quels fichiers l’application a besoin, puis confirmez la resynchronisation."
        "Entscheiden Sie, welche Dateien die Anwendung braucht, und bestätigen Sie dann die \
         Resynchronisierung."
        "Decida qué archivos necesita la aplicación y confirme después la resincronización.";
    needs_review()
        "Your application is protected, but quarantined files need a review"
        "Votre application est protégée, mais des fichiers en quarantaine sont à examiner"
        "Ihre Anwendung ist geschützt, aber Dateien in Quarantäne müssen geprüft werden"
        "Su aplicación está protegida, pero hay archivos en cuarentena por revisar";
    quarantined(files, nodes)
        "{files} file(s) on {nodes} are quarantined, so the application does not see them."
        "{files} fichier(s) de {nodes} sont en quarantaine : l’application ne les voit pas."
        "{files} Datei(en) auf {nodes} sind in Quarantäne und für die Anwendung nicht sichtbar."
        "{files} archivo(s) de {nodes} están en cuarentena, por lo que la aplicación no los ve.";
    review(command, name)
        "Review the files ({command} list -m {name}), copy back what you need, then acknowledge \
         them ({command} acknowledge -m {name})."
        "Examinez les fichiers ({command} list -m {name}), recopiez ce dont vous avez besoin, \
         puis acquittez-les ({command} acknowledge -m {name})."
        "Prüfen Sie die Dateien ({command} list -m {name}), kopieren Sie zurück, was Sie \
         brauchen, und quittieren Sie sie dann ({command} acknowledge -m {name})."
        "Revise los archivos ({command} list -m {name}), copie de vuelta lo que necesite y délos \
         por revisados ({command} acknowledge -m {name}).";
    never_enabled(resource, class)
        "{resource} is not monitored: its class \"{class}\" is not built in and was never enabled."
        "{resource} n’est pas surveillé : sa classe « {class} » n’est pas prédéfinie et n’a \
         jamais été activée."
        "{resource} wird nicht überwacht: Die Klasse „{class}“ ist nicht vordefiniert und wurde \
         nie aktiviert."
        "{resource} no se supervisa: su clase «{class}» no es predefinida y nunca se activó.";
    witness_switched_off()
        "The witness is disabled for this application, so a network failure can make both servers \
         run it (split brain)."
        "Le témoin est désactivé pour cette application : une coupure réseau peut la faire \
         tourner sur les deux serveurs (split-brain)."
        "Der Witness ist für diese Anwendung deaktiviert: Bei einem Netzwerkausfall kann sie auf \
         beiden Servern laufen (Split-Brain)."
        "El testigo está desactivado para esta aplicación: un corte de red puede hacer que ambos \
         servidores la ejecuten (split-brain).";
    use_witness_again()
        "The witness is disabled for this application. Re-enable the witness when it is back \
         online. Both servers will then have the same settings."
        "Le témoin est désactivé pour cette application. Réactivez-le dès qu’il est de nouveau \
         joignable : les deux serveurs auront alors les mêmes réglages."
        "Der Witness ist für diese Anwendung deaktiviert. Aktivieren Sie ihn, sobald er wieder \
         erreichbar ist. Danach haben beide Server dieselben Einstellungen."
        "El testigo está desactivado para esta aplicación. Reactívelo cuando vuelva a estar \
         disponible: así ambos servidores tendrán los mismos ajustes.";
    no_witness()
        "There is no witness, so a network failure can make both servers run the application \
         (split brain)."
        "Il n’y a pas de témoin : une coupure réseau peut faire tourner l’application sur les \
         deux serveurs (split-brain)."
        "Es gibt keinen Witness: Bei einem Netzwerkausfall kann die Anwendung auf beiden Servern \
         laufen (Split-Brain)."
        "No hay testigo: un corte de red puede hacer que ambos servidores ejecuten la aplicación \
         (split-brain).";
    unwatched()
        "No check monitors the application itself, so Havre detects only server failures."
        "Aucun contrôle ne surveille l’application elle-même : Havre ne détecte que les pannes de \
         serveur."
        "Die Anwendung selbst wird nicht überwacht: Havre erkennt nur Serverausfälle."
        "Ninguna comprobación supervisa la propia aplicación: Havre detecta únicamente fallos de \
         servidor.";
}
