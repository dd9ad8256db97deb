//! The causes and remedies for a node that is alive but impaired: one of its disks does not work,
//! or replication does not work.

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

pub(super) const fn is_failed_data_disk(impediment: &Impediment) -> bool {
    use StorageTarget::{DataDisk, DataPath};
    matches!(impediment, Impediment::DiskFailed { target: DataDisk | DataPath, .. })
}

words! {
    data_disk_failed(node, error)
        "The data disk of {node} has failed ({error})."
        "Le disque de données de {node} est en panne ({error})."
        "Der Datenträger für die Daten auf {node} ist ausgefallen ({error})."
        "El disco de datos de {node} ha fallado ({error}).";
    state_disk_failed(node, error)
        "The disk with Havre’s state directory on {node} has failed ({error})."
        "Le disque du répertoire d’état de Havre sur {node} est en panne ({error})."
        "Der Datenträger mit Havres Zustandsverzeichnis auf {node} ist ausgefallen ({error})."
        "El disco del directorio de estado de Havre en {node} ha fallado ({error}).";
    repair_disk(node)
        "Repair or replace that disk. {node} rejoins automatically once the disk works."
        "Réparez ou remplacez ce disque. {node} réintègre automatiquement le cluster dès que le \
         disque fonctionne."
        "Reparieren oder ersetzen Sie den Datenträger. Sobald er funktioniert, tritt {node} \
         automatisch wieder bei."
        "Repare o sustituya ese disco. {node} se reincorpora automáticamente en cuanto el disco \
         funcione.";
    save_disk(node)
        "That disk may hold the only copy of the latest data, so do not discard it. Repair or \
         copy it, and restart {node}."
        "Ce disque contient peut-être la seule copie des données récentes : ne le jetez pas. \
         Réparez-le ou copiez-le, puis redémarrez {node}."
        "Dieser Datenträger enthält womöglich die einzige Kopie der neuesten Daten; entsorgen Sie \
         ihn nicht. Reparieren oder kopieren Sie ihn, und starten Sie {node} neu."
        "Ese disco puede contener la única copia de los datos recientes: no lo deseche. Repárelo \
         o cópielo y reinicie {node}.";
    data_disk_stalled(node)
        "The data disk of {node} is not responding."
        "Le disque de données de {node} ne répond pas."
        "Der Datenträger für die Daten auf {node} antwortet nicht."
        "El disco de datos de {node} no responde.";
    state_disk_stalled(node)
        "The disk with Havre’s state directory on {node} is not responding."
        "Le disque du répertoire d’état de Havre sur {node} ne répond pas."
        "Der Datenträger mit Havres Zustandsverzeichnis auf {node} antwortet nicht."
        "El disco del directorio de estado de Havre en {node} no responde.";
    check_disk(node)
        "Check the disk of {node} and its controller, and whether a snapshot has frozen it."
        "Vérifiez le disque de {node} et son contrôleur, et si un instantané l’a gelé."
        "Prüfen Sie Datenträger und Controller von {node}, und ob ein Snapshot ihn eingefroren \
         hat."
        "Compruebe el disco de {node} y su controladora, y si una instantánea lo ha congelado.";
    access_stalled(node)
        "Access to the replicated data on {node} is hanging."
        "Les accès aux données répliquées sont bloqués sur {node}."
        "Zugriffe auf die replizierten Daten hängen auf {node}."
        "Los accesos a los datos replicados están bloqueados en {node}.";
    check_scanner(node)
        "Check whether the disk of {node} is overloaded, or a virus scanner is locking its files."
        "Vérifiez si le disque de {node} est surchargé ou si un antivirus verrouille ses fichiers."
        "Prüfen Sie, ob der Datenträger von {node} überlastet ist oder ein Virenscanner Dateien \
         sperrt."
        "Compruebe si el disco de {node} está sobrecargado o si un antivirus bloquea sus archivos.";
    disk_full(node, place)
        "The data disk of {node} is full ({place}), so the application cannot add data there."
        "Le disque de données de {node} est plein ({place}) ; l’application ne peut rien y \
         ajouter."
        "Der Datenträger mit den Daten von {node} ist voll ({place}); die Anwendung kann dort \
         nichts hinzufügen."
        "El disco de datos de {node} está lleno ({place}); la aplicación no puede añadir datos.";
    make_room(node)
        "Free up space on that disk of {node}, or enlarge the disk."
        "Libérez de l’espace sur ce disque de {node}, ou agrandissez-le."
        "Geben Sie auf diesem Datenträger von {node} Speicherplatz frei oder vergrößern Sie ihn."
        "Libere espacio en ese disco de {node} o amplíelo.";
    commits_held(node)
        "The application on {node} cannot save data: its commits are waiting for the other server."
        "L’application ne peut plus enregistrer de données sur {node} : ses écritures attendent \
         l’autre serveur."
        "Die Anwendung auf {node} kann keine Daten speichern: Ihre Schreibvorgänge warten auf den \
         anderen Server."
        "La aplicación no puede guardar datos en {node}: sus escrituras están esperando al otro \
         servidor.";
    cannot_record(node)
        "The application cannot save data: the other server has dropped out, and the disk with \
         Havre’s state directory on {node} is not working."
        "L’application ne peut plus enregistrer de données : l’autre serveur a décroché et le \
         disque du répertoire d’état de Havre sur {node} ne fonctionne pas."
        "Die Anwendung kann keine Daten speichern: Der andere Server ist ausgefallen, und der \
         Datenträger mit Havres Zustandsverzeichnis auf {node} funktioniert nicht."
        "La aplicación no puede guardar datos: el otro servidor se ha desconectado y el disco del \
         directorio de estado de Havre en {node} no funciona.";
    check_other()
        "Check the other server and the witness. If the other server is faulty, power it off."
        "Vérifiez l’autre serveur et le témoin. Si l’autre serveur est défaillant, éteignez-le."
        "Prüfen Sie den anderen Server und den Witness. Ist der andere Server defekt, schalten \
         Sie ihn aus."
        "Compruebe el otro servidor y el testigo. Si el otro servidor está averiado, apáguelo.";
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
        "The last takeover by {node} failed ({error})."
        "Le dernier basculement vers {node} a échoué ({error})."
        "Die letzte Übernahme durch {node} ist fehlgeschlagen ({error})."
        "La última conmutación a {node} falló ({error}).";
    try_again(node)
        "Fix the cause on {node}, then test a switchover."
        "Corrigez la cause sur {node}, puis testez un basculement manuel."
        "Beheben Sie die Ursache auf {node} und testen Sie dann einen Switchover."
        "Corrija la causa en {node} y pruebe después una conmutación manual.";
    stop_failed(node)
        "The script stop_prim failed on {node}, so the application may still be running there."
        "Le script stop_prim a échoué sur {node} ; l’application y tourne peut-être encore."
        "Das Skript stop_prim ist auf {node} fehlgeschlagen; die Anwendung läuft dort womöglich \
         noch."
        "El script stop_prim falló en {node}; puede que la aplicación siga ejecutándose allí.";
    repeat_stop(node)
        "Check the log of {node} and fix the cause, then stop and start the application there. \
         The script must also succeed when the application is not running."
        "Consultez le journal de {node} et corrigez la cause, puis arrêtez et redémarrez \
         l’application sur ce serveur. Le script doit aussi réussir quand l’application est déjà \
         arrêtée."
        "Prüfen Sie das Protokoll von {node} und beheben Sie die Ursache. Stoppen und starten Sie \
         dann dort die Anwendung. Das Skript muss auch erfolgreich enden, wenn die Anwendung \
         nicht läuft."
        "Consulte el registro de {node} y corrija la causa; después, detenga e inicie allí la \
         aplicación. El script también debe terminar correctamente si la aplicación ya está \
         detenida.";
    awaits_witness(node)
        "{node} cannot save data: its secondary has dropped out, and the witness is not \
         responding."
        "{node} ne peut plus enregistrer de données : son secondaire a décroché et le témoin ne \
         répond pas."
        "{node} kann keine Daten speichern: Der Sekundärserver ist ausgefallen, und der Witness \
         antwortet nicht."
        "{node} no puede guardar datos: su secundario ha fallado y el testigo no responde.";
    bring_witness_back()
        "Bring the witness back online, or repair the disk of the other server."
        "Rétablissez le témoin, ou réparez le disque de l’autre serveur."
        "Nehmen Sie den Witness wieder in Betrieb oder reparieren Sie den Datenträger des anderen \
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
        "Die Resynchronisierung von {node} aus kommt seit mehr als 30 Sekunden nicht voran."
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
