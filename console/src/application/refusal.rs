//! Why a node would not carry out an order, in words for the console.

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
        CommandRefusal::NobodyElse => nobody_else(l, node),
    }
}

crate::words::words! {
    started(node)
        "It is started on {node} already." "Elle est déjà démarrée sur {node}."
        "Sie ist auf {node} schon gestartet." "Ya está iniciada en {node}.";
    stopped(node)
        "It is stopped on {node}." "Elle est arrêtée sur {node}."
        "Sie ist auf {node} gestoppt." "Está detenida en {node}.";
    not_running(node)
        "Possible when it runs on {node}." "Possible quand elle fonctionne sur {node}."
        "Möglich, wenn sie auf {node} läuft." "Posible cuando funcione en {node}.";
    not_up_to_date(node)
        "Possible when {node} is started and up to date."
        "Possible quand {node} est démarré et à jour."
        "Möglich, wenn {node} gestartet und aktuell ist."
        "Posible cuando {node} esté iniciado y al día.";
    other_kind()
        "Not for this kind of application." "Pas pour ce type d’application."
        "Nicht für diese Art von Anwendung." "No es para este tipo de aplicación.";
    no_member(node)
        "{node} is on none of this application’s networks."
        "{node} n’est sur aucun réseau de cette application."
        "{node} ist in keinem Netz dieser Anwendung."
        "{node} no está en ninguna red de esta aplicación.";
    balanced_elsewhere(node)
        "Take {node} out of your load balancer instead."
        "Retirez plutôt {node} de votre répartiteur de charge."
        "Nehmen Sie {node} stattdessen aus Ihrem Lastverteiler."
        "Retire {node} de su balanceador de carga.";
    so_already() "That is so already." "C’est déjà le cas." "Das ist schon so." "Ya es así.";
    nobody_else(node)
        "No other server would take the clients of {node}."
        "Aucun autre serveur ne prendrait les clients de {node}."
        "Kein anderer Server würde die Clients von {node} übernehmen."
        "Ningún otro servidor tomaría los clientes de {node}.";
}
