//! Headlines of verdicts, and advice.

use crate::words::words;

words! {
    protected() "Protected" "Protégée" "Geschützt" "Protegida";
    unprotected() "Not protected" "Non protégée" "Nicht geschützt" "Sin protección";
    not_running() "Not running" "Hors service" "Läuft nicht" "Fuera de servicio";
    unknown() "Not known" "État inconnu" "Nicht bekannt" "Estado desconocido";
    runs_twice() "Runs twice" "Tourne en double" "Läuft doppelt" "Ejecución doble";
    is_protected()
        "Your application is protected"
        "Votre application est protégée"
        "Ihre Anwendung ist geschützt"
        "Su aplicación está protegida";
    is_unprotected()
        "Running, but not protected"
        "En service, mais sans protection"
        "Läuft, ist aber nicht geschützt"
        "En servicio, pero sin protección";
    unprotected_for(time)
        "Running, but not protected for about {time} more"
        "En service, mais sans protection pendant encore environ {time}"
        "Läuft, ist aber noch etwa {time} nicht geschützt"
        "En servicio, pero sin protección durante aproximadamente {time} más";
    one_server()
        "Running on one server only"
        "En service sur un seul serveur"
        "Läuft nur auf einem Server"
        "En servicio en un solo servidor";
    is_not_running()
        "The application is not running"
        "L’application est hors service"
        "Die Anwendung läuft nicht"
        "La aplicación está fuera de servicio";
    is_stopped()
        "The application is stopped"
        "L’application est arrêtée"
        "Die Anwendung ist gestoppt"
        "La aplicación está detenida";
    not_started_yet()
        "The application has not been started yet"
        "L’application n’a pas encore été démarrée"
        "Die Anwendung wurde noch nicht gestartet"
        "La aplicación aún no se ha iniciado";
    is_unknown()
        "It is not known whether the application runs"
        "On ne sait pas si l’application fonctionne"
        "Es ist nicht bekannt, ob die Anwendung läuft"
        "No se sabe si la aplicación funciona";
    disagree()
        "The servers disagree"
        "Les serveurs se contredisent"
        "Die Server widersprechen sich"
        "Los servidores se contradicen";
    must_choose()
        "You must choose which data are right"
        "Vous devez choisir les bonnes données"
        "Sie müssen wählen, welche Daten richtig sind"
        "Debe elegir qué datos son los correctos";
    act_now()
        "Act now: the application runs on both servers"
        "Agissez maintenant : l’application tourne sur les deux serveurs"
        "Jetzt handeln: Die Anwendung läuft auf beiden Servern"
        "Actúe ya: la aplicación se ejecuta en ambos servidores";
    if_it_fails(node)
        "If {node} fails now, the application stops."
        "Si {node} tombe en panne maintenant, l’application s’arrête."
        "Fällt {node} jetzt aus, steht die Anwendung still."
        "Si {node} falla ahora, la aplicación se detiene.";
    last_resort()
        "If that is not possible, you can choose to go on with the data that are left; changes may \
         be lost."
        "Si c’est impossible, vous pouvez choisir de continuer avec les données restantes ; des \
         modifications peuvent être perdues."
        "Ist das nicht möglich, können Sie mit den verbliebenen Daten weiterarbeiten; dabei können \
         Änderungen verloren gehen."
        "Si no es posible, puede optar por seguir con los datos que quedan; pueden perderse \
         cambios.";
    member_missing(node)
        "{node} cannot be counted on; the other servers carry the load."
        "On ne peut pas compter sur {node} ; les autres serveurs portent la charge."
        "Auf {node} ist kein Verlass; die anderen Server tragen die Last."
        "No se puede contar con {node}; los demás servidores asumen la carga.";
    unasked(node)
        "{node} answers no questions; only its heartbeats speak for it. Check that the port \
         between the servers is open (TCP 9453 by default)."
        "{node} ne répond pas aux requêtes ; seuls ses signaux de vie sont connus. Vérifiez que le \
         port entre les serveurs est ouvert (TCP 9453 par défaut)."
        "{node} beantwortet keine Anfragen; nur seine Lebenszeichen sind bekannt. Prüfen Sie, ob \
         der Port zwischen den Servern offen ist (Standard: TCP 9453)."
        "{node} no responde a las consultas; solo se conocen sus señales de vida. Compruebe que el \
         puerto entre los servidores esté abierto (TCP 9453 por defecto).";
    resource_down(resource, node)
        "The check {resource} fails on {node}."
        "Le contrôle {resource} échoue sur {node}."
        "Die Prüfung {resource} schlägt auf {node} fehl."
        "La comprobación {resource} falla en {node}.";
    network_down(network)
        "No heartbeats arrive on the network {network}. Check its cables and switch."
        "Aucun signal de vie n’arrive par le réseau {network}. Vérifiez ses câbles et son \
         commutateur."
        "Über das Netz {network} kommen keine Lebenszeichen. Prüfen Sie Kabel und Switch."
        "No llegan señales de vida por la red {network}. Revise sus cables y su conmutador.";
    checks_off(node)
        "Checks are switched off on {node}: a failure of the application may go unnoticed there."
        "Des contrôles sont désactivés sur {node} : une panne de l’application peut y passer \
         inaperçue."
        "Auf {node} sind Prüfungen abgeschaltet: Ein Ausfall der Anwendung kann dort unbemerkt \
         bleiben."
        "Hay comprobaciones desactivadas en {node}: un fallo de la aplicación puede pasar \
         inadvertido.";
    quarantined_folders(files, node, place)
        "{files} file(s) of {node} that differed are quarantined in {place}."
        "{files} fichier(s) de {node} qui différaient sont en quarantaine dans {place}."
        "{files} abweichende Datei(en) von {node} liegen in Quarantäne in {place}."
        "{files} archivo(s) de {node} que diferían están en cuarentena en {place}.";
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
        "{files} file(s) of {nodes} are quarantined and are not in the application."
        "{files} fichier(s) de {nodes} sont en quarantaine et ne sont pas dans l’application."
        "{files} Datei(en) von {nodes} sind in Quarantäne und nicht in der Anwendung."
        "{files} archivo(s) de {nodes} están en cuarentena y no están en la aplicación.";
    review(command, name)
        "Review the files ({command} list -m {name}), copy back what you need, then acknowledge \
         them ({command} acknowledge -m {name})."
        "Examinez les fichiers ({command} list -m {name}), recopiez ce dont vous avez besoin, puis \
         acquittez-les ({command} acknowledge -m {name})."
        "Prüfen Sie die Dateien ({command} list -m {name}), kopieren Sie zurück, was Sie brauchen, \
         und quittieren Sie sie dann ({command} acknowledge -m {name})."
        "Revise los archivos ({command} list -m {name}), copie de vuelta lo que necesite y délos \
         por revisados ({command} acknowledge -m {name}).";
    never_enabled(resource, class)
        "{resource} is not watched: its class \"{class}\" is not built in, and was never enabled."
        "{resource} n’est pas surveillé : sa classe « {class} » n’est pas prédéfinie et n’a jamais \
         été activée."
        "{resource} wird nicht überwacht: Die Klasse „{class}“ ist nicht vordefiniert und wurde \
         nie aktiviert."
        "{resource} no se supervisa: su clase «{class}» no es predefinida y nunca se activó.";
    witness_switched_off()
        "The witness is switched off for this application: a cut cable can make both servers \
         run it."
        "Le témoin est désactivé pour cette application : un câble coupé peut la faire tourner sur \
         les deux serveurs."
        "Der Zeuge ist für diese Anwendung abgeschaltet: Bei einem getrennten Kabel kann sie auf \
         beiden Servern laufen."
        "El testigo está desactivado para esta aplicación: un cable cortado puede hacer que ambos \
         servidores la ejecuten.";
    use_witness_again()
        "The witness is switched off for this application. When the witness is back, use it again: \
         that gives both servers the same settings."
        "Le témoin est désactivé pour cette application. À son retour, réactivez-le : les deux \
         serveurs auront alors les mêmes réglages."
        "Der Zeuge ist für diese Anwendung abgeschaltet. Verwenden Sie ihn wieder, sobald er \
         zurück ist: Dann haben beide Server dieselben Einstellungen."
        "El testigo está desactivado para esta aplicación. Cuando vuelva, úselo de nuevo: así \
         ambos servidores tendrán los mismos ajustes.";
    no_witness()
        "There is no witness: a cut cable can make both servers run the application."
        "Il n’y a pas de témoin : un câble coupé peut faire tourner l’application sur les deux \
         serveurs."
        "Es gibt keinen Zeugen: Bei einem getrennten Kabel kann die Anwendung auf beiden Servern \
         laufen."
        "No hay testigo: un cable cortado puede hacer que ambos servidores ejecuten la aplicación.";
    unwatched()
        "No check is set up for the application itself: Havre notices only failed servers."
        "Aucun contrôle ne porte sur l’application elle-même : Havre ne remarque que les pannes \
         de serveur."
        "Die Anwendung selbst wird nicht geprüft: Havre bemerkt nur ausgefallene Server."
        "La aplicación en sí no se comprueba: Havre solo detecta fallos de servidores.";
}
