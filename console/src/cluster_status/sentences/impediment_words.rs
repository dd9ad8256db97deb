//! Cause and remedy when a node is alive, but a disk or replication does not work.

use havre_core::status::{Impediment, StorageTarget};

use crate::words::{Language, words};

pub(super) fn of(l: Language, node: &str, impediment: &Impediment) -> (String, String) {
    use StorageTarget::{DataDisk, DataPath, StateDisk};
    match impediment {
        Impediment::DiskFailed { target: DataDisk | DataPath, error } => {
            (data_disk_failed(l, node, error), repair_disk(l, node))
        }
        Impediment::DiskFailed { target: StateDisk, error } => {
            (state_disk_failed(l, node, error), repair_disk(l, node))
        }
        Impediment::DiskStalled { target: DataDisk, .. } => {
            (data_disk_stalled(l, node), check_disk(l, node))
        }
        Impediment::DiskStalled { target: StateDisk, .. } => {
            (state_disk_stalled(l, node), check_disk(l, node))
        }
        Impediment::DiskStalled { target: DataPath, .. } => {
            (access_stalled(l, node), check_scanner(l, node))
        }
        Impediment::DiskFull { place } => (disk_full(l, node, place), make_room(l, node)),
        Impediment::CommitsHeld => (commits_held(l, node), check_other(l)),
        Impediment::CannotGoOnAlone => (cannot_record(l, node), check_disk(l, node)),
        Impediment::ReplicationNetworkDown { network } => {
            (network_down(l, network), check_network(l, network))
        }
        Impediment::TakeoverFailed { error } => {
            (takeover_failed(l, node, error), try_again(l, node))
        }
        Impediment::CopiesDiffer { count } => (copies_differ(l, count), review_differences(l)),
        Impediment::StopFailed => (stop_failed(l, node), repeat_stop(l, node)),
        Impediment::AwaitsWitness => (awaits_witness(l, node), bring_witness_back(l)),
        Impediment::ResyncStalled => (resync_stalled(l, node), check_resync(l)),
    }
}

words! {
    data_disk_failed(node, error)
        "The data disk of {node} has failed ({error})."
        "Le disque de données de {node} est en panne ({error})."
        "Der Datenträger mit den Daten von {node} ist ausgefallen ({error})."
        "El disco de datos de {node} ha fallado ({error}).";
    state_disk_failed(node, error)
        "The disk with Havre’s state directory on {node} has failed ({error})."
        "Le disque du répertoire d’état de Havre sur {node} est en panne ({error})."
        "Der Datenträger mit Havres Zustandsverzeichnis auf {node} ist ausgefallen ({error})."
        "El disco del directorio de estado de Havre en {node} ha fallado ({error}).";
    repair_disk(node)
        "Repair or replace that disk. {node} rejoins by itself once the disk works."
        "Réparez ou remplacez ce disque. {node} revient de lui-même dès que le disque fonctionne."
        "Reparieren oder ersetzen Sie ihn. {node} kehrt von selbst zurück, sobald er funktioniert."
        "Repare o sustituya ese disco. {node} vuelve por sí solo cuando el disco funcione.";
    data_disk_stalled(node)
        "The data disk of {node} does not respond."
        "Le disque de données de {node} ne répond pas."
        "Der Datenträger mit den Daten von {node} antwortet nicht."
        "El disco de datos de {node} no responde.";
    state_disk_stalled(node)
        "The disk with Havre’s state directory on {node} does not respond."
        "Le disque du répertoire d’état de Havre sur {node} ne répond pas."
        "Der Datenträger mit Havres Zustandsverzeichnis auf {node} antwortet nicht."
        "El disco del directorio de estado de Havre en {node} no responde.";
    check_disk(node)
        "Check the disk of {node} and its controller, and whether a snapshot has frozen it."
        "Vérifiez le disque de {node} et son contrôleur, et si un instantané l’a gelé."
        "Prüfen Sie Datenträger und Controller von {node}, und ob ein Snapshot ihn eingefroren hat."
        "Compruebe el disco de {node} y su controladora, y si una instantánea lo ha congelado.";
    access_stalled(node)
        "Requests for the replicated data on {node} are not being answered."
        "Les accès aux données répliquées sur {node} restent sans réponse."
        "Zugriffe auf die replizierten Daten auf {node} werden nicht beantwortet."
        "Los accesos a los datos replicados en {node} no obtienen respuesta.";
    check_scanner(node)
        "Check whether the disk of {node} is overloaded, or a virus scanner holds its files."
        "Vérifiez si le disque de {node} est surchargé, ou si un antivirus retient ses fichiers."
        "Prüfen Sie, ob der Datenträger von {node} überlastet ist oder ein Virenscanner Dateien \
         festhält."
        "Compruebe si el disco de {node} está sobrecargado o si un antivirus retiene sus archivos.";
    disk_full(node, place)
        "The data disk of {node} is full ({place}), so the application cannot add data there."
        "Le disque de données de {node} est plein ({place}) ; l’application ne peut rien y ajouter."
        "Der Datenträger mit den Daten von {node} ist voll ({place}); die Anwendung kann dort \
         nichts hinzufügen."
        "El disco de datos de {node} está lleno ({place}); la aplicación no puede añadir datos.";
    make_room(node)
        "Delete files on that disk of {node}, or enlarge it."
        "Supprimez des fichiers sur ce disque de {node}, ou agrandissez-le."
        "Löschen Sie Dateien auf diesem Datenträger von {node}, oder vergrößern Sie ihn."
        "Borre archivos en ese disco de {node}, o amplíelo.";
    commits_held(node)
        "The application on {node} cannot save: its commits are waiting for the other server."
        "L’application sur {node} ne peut pas enregistrer : ses écritures attendent l’autre \
         serveur."
        "Die Anwendung auf {node} kann nicht speichern: Sie wartet auf den anderen Server."
        "La aplicación en {node} no puede guardar: sus escrituras esperan al otro servidor.";
    cannot_record(node)
        "The application cannot save: the other server has left, and the disk with Havre’s state \
         directory on {node} does not work."
        "L’application ne peut pas enregistrer : l’autre serveur est parti, et le disque du \
         répertoire d’état de Havre sur {node} ne fonctionne pas."
        "Die Anwendung kann nicht speichern: Der andere Server fehlt, und der Datenträger mit \
         Havres Zustandsverzeichnis auf {node} funktioniert nicht."
        "La aplicación no puede guardar: el otro servidor se ha ido, y el disco del directorio de \
         estado de Havre en {node} no funciona.";
    check_other()
        "Check the other server and the witness. If that server is faulty, switch it off."
        "Vérifiez l’autre serveur et le témoin. Si ce serveur est défaillant, éteignez-le."
        "Prüfen Sie den anderen Server und den Zeugen. Ist der Server defekt, schalten Sie ihn aus."
        "Compruebe el otro servidor y el testigo. Si ese servidor está averiado, apáguelo.";
    network_down(network)
        "The replication network {network} is down, so the data cannot be replicated."
        "Le réseau de réplication {network} est coupé ; les données ne sont pas répliquées."
        "Das Replikationsnetz {network} ist ausgefallen; die Daten werden nicht repliziert."
        "La red de replicación {network} está caída; los datos no se replican.";
    check_network(network)
        "Check the cables, switches and network interfaces of {network}."
        "Vérifiez les câbles, les commutateurs et les interfaces de {network}."
        "Prüfen Sie Kabel, Switches und Netzwerkschnittstellen von {network}."
        "Compruebe los cables, los conmutadores y las interfaces de {network}.";
    takeover_failed(node, error)
        "{node} could not take over the last time ({error})."
        "{node} n’a pas pu prendre le relais la dernière fois ({error})."
        "{node} konnte beim letzten Mal nicht übernehmen ({error})."
        "{node} no pudo tomar el relevo la última vez ({error}).";
    try_again(node)
        "Repair the cause on {node}, then test a switchover."
        "Corrigez la cause sur {node}, puis testez un basculement."
        "Beheben Sie die Ursache auf {node} und testen Sie dann eine Umschaltung."
        "Corrija la causa en {node} y pruebe después una conmutación.";
    stop_failed(node)
        "The script stop_prim has failed on {node}, so the application may still run there."
        "Le script stop_prim a échoué sur {node} ; l’application y tourne peut-être encore."
        "Das Skript stop_prim ist auf {node} fehlgeschlagen; die Anwendung läuft dort womöglich \
         noch."
        "El script stop_prim falló en {node}; puede que la aplicación siga ejecutándose allí.";
    repeat_stop(node)
        "Read the log of {node} and repair the cause, then stop and start the module there. The \
         script must also succeed when the application does not run."
        "Lisez le journal de {node} et corrigez la cause, puis arrêtez-y et redémarrez-y le \
         module. Le script doit aussi réussir quand l’application ne tourne pas."
        "Lesen Sie das Protokoll von {node}, beheben Sie die Ursache, und stoppen und starten Sie \
         das Modul dort. Das Skript muss auch gelingen, wenn die Anwendung nicht läuft."
        "Lea el registro de {node} y corrija la causa; luego detenga e inicie el módulo allí. El \
         script debe terminar bien también cuando la aplicación no se ejecuta.";
    awaits_witness(node)
        "{node} cannot save data: its secondary has dropped out, and the witness does not answer."
        "{node} ne peut rien enregistrer : son secondaire a décroché et le témoin ne répond pas."
        "{node} kann nichts speichern: Der sekundäre Server ist ausgefallen, und der Zeuge \
         antwortet nicht."
        "{node} no puede guardar datos: su secundario ha fallado y el testigo no responde.";
    bring_witness_back()
        "Bring the witness back, or repair the disk of the other server."
        "Rétablissez le témoin, ou réparez le disque de l’autre serveur."
        "Nehmen Sie den Zeugen wieder in Betrieb, oder reparieren Sie den Datenträger des anderen \
         Servers."
        "Restablezca el testigo o repare el disco del otro servidor.";
    copies_differ(count)
        "A verification has found differences between the two copies: {count}."
        "Une vérification a trouvé des différences entre les deux copies : {count}."
        "Eine Prüfung hat Unterschiede zwischen den beiden Kopien gefunden: {count}."
        "Una verificación ha encontrado diferencias entre las dos copias: {count}.";
    review_differences()
        "Review them in the console or with `havre verify --status`, then repair them."
        "Examinez-les dans la console ou avec `havre verify --status`, puis réparez-les."
        "Sehen Sie sie in der Konsole oder mit `havre verify --status` an und reparieren Sie sie."
        "Revíselas en la consola o con `havre verify --status` y repárelas después.";
    resync_stalled(node)
        "The resync from {node} has made no progress for more than 30 seconds."
        "La resynchronisation depuis {node} n’avance plus depuis plus de 30 secondes."
        "Der Abgleich von {node} kommt seit mehr als 30 Sekunden nicht voran."
        "La resincronización desde {node} no avanza desde hace más de 30 segundos.";
    check_resync()
        "Check the replication network (firewall, MTU), and the disks and logs of both servers."
        "Vérifiez le réseau de réplication (pare-feu, MTU), ainsi que les disques et les journaux \
         des deux serveurs."
        "Prüfen Sie das Replikationsnetz (Firewall, MTU) sowie Datenträger und Protokolle beider \
         Server."
        "Compruebe la red de replicación (cortafuegos, MTU) y los discos y registros de ambos \
         servidores.";
}
