//! Explains, in the user's language, why a node would refuse a command.

use havre_core::status::CommandRefusal;

use crate::words::Language;

pub(super) fn sentence(l: Language, node: &str, refusal: &CommandRefusal) -> String {
    match refusal {
        CommandRefusal::Started(..)
        | CommandRefusal::StartedAndWaits
        | CommandRefusal::StopFirst(..) => started(l, node),
        CommandRefusal::PrimaryElsewhere(other) => started(l, other),
        CommandRefusal::StoppedAlready | CommandRefusal::Stopped => stopped(l, node),
        CommandRefusal::NobodyToFollow(other) => stopped(l, other),
        CommandRefusal::NotReady(..) | CommandRefusal::NotUp(..) => not_running(l, node),
        CommandRefusal::InconsistentCopy | CommandRefusal::NoRolesToSwap(..) => {
            not_up_to_date(l, node)
        }
        CommandRefusal::NotAFarm | CommandRefusal::NoPrimary => other_kind(l),
        CommandRefusal::NotAMember => no_member(l, node),
        CommandRefusal::NoSharedAddress => balanced_elsewhere(l, node),
        CommandRefusal::DrainedAlready | CommandRefusal::NotDrained => so_already(l),
        CommandRefusal::WitnessChanging(other) => witness_changing(l, other),
        CommandRefusal::NobodyElse => nobody_else(l, node),
    }
}

crate::words::words! {
    started(node)
        "Already started on {node}." "Déjà démarrée sur {node}."
        "Auf {node} bereits gestartet." "Ya está iniciada en {node}.";
    stopped(node)
        "The application is stopped on {node}." "L’application est arrêtée sur {node}."
        "Die Anwendung ist auf {node} gestoppt." "La aplicación está detenida en {node}.";
    witness_changing(node)
        "The application may be running on {node}, and the change of the witness is not complete."
        "L’application est peut-être en service sur {node}, et le changement de témoin n’est pas \
         terminé."
        "Die Anwendung läuft möglicherweise auf {node}, und der Wechsel des Witness ist nicht \
         abgeschlossen."
        "La aplicación puede estar ejecutándose en {node} y el cambio de testigo no ha terminado.";
    not_running(node)
        "The application must be running on {node}."
        "L’application doit être en service sur {node}."
        "Die Anwendung muss dazu auf {node} laufen."
        "La aplicación debe estar en ejecución en {node}.";
    not_up_to_date(node)
        "{node} must be started and in sync." "{node} doit être démarré et synchronisé."
        "{node} muss gestartet und synchron sein." "{node} debe estar iniciado y sincronizado.";
    other_kind()
        "Not available for this type of application." "Non disponible pour ce type d’application."
        "Für diesen Anwendungstyp nicht verfügbar." "No disponible para este tipo de aplicación.";
    no_member(node)
        "{node} is not on any of this application’s networks."
        "{node} n’est sur aucun des réseaux de cette application."
        "{node} ist in keinem Netzwerk dieser Anwendung."
        "{node} no está en ninguna red de esta aplicación.";
    balanced_elsewhere(node)
        "Remove {node} from your load balancer instead."
        "Retirez plutôt {node} de votre répartiteur de charge."
        "Nehmen Sie {node} stattdessen aus Ihrem Load Balancer."
        "En su lugar, retire {node} de su balanceador de carga.";
    so_already()
        "The server is already in this state." "Le serveur est déjà dans cet état."
        "Der Server ist bereits in diesem Zustand." "El servidor ya está en ese estado.";
    nobody_else(node)
        "No other server can take over the clients of {node}."
        "Aucun autre serveur ne peut reprendre les clients de {node}."
        "Kein anderer Server kann die Clients von {node} übernehmen."
        "Ningún otro servidor puede asumir los clientes de {node}.";
}
