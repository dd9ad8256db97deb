//! The texts of the verification page.

use havre_core::replication::item::DifferenceKind;

use crate::words::{Language, words};

pub(super) fn kind(l: Language, kind: DifferenceKind) -> String {
    match kind {
        DifferenceKind::Content => content(l),
        DifferenceKind::Attributes => attributes(l),
        DifferenceKind::HardLinks => hard_links(l),
        DifferenceKind::OnlyOnPrimary => only_on_primary(l),
        DifferenceKind::OnlyOnSecondary => only_on_secondary(l),
        DifferenceKind::UnreadableOnPrimary => unreadable_on_primary(l),
        DifferenceKind::UnreadableOnSecondary => unreadable_on_secondary(l),
    }
}

words! {
    verify() "Verify the copies" "Vérifier les copies" "Kopien prüfen" "Verificar las copias";
    review()
        "Review the differences" "Examiner les différences"
        "Unterschiede ansehen" "Revisar las diferencias";
    title(name)
        "Verification of {name}" "Vérification de {name}"
        "Prüfung von {name}" "Verificación de {name}";
    explanation()
        "A verification reads the data on both servers and compares them. The application keeps \
         running and stays protected."
        "Une vérification lit les données des deux serveurs et les compare. L’application \
         continue de fonctionner et reste protégée."
        "Eine Prüfung liest die Daten beider Server und vergleicht sie. Die Anwendung läuft \
         weiter und bleibt geschützt."
        "Una verificación lee los datos de ambos servidores y los compara. La aplicación sigue \
         funcionando y permanece protegida.";
    no_primary()
        "The copies can be compared only while the application is running."
        "Les copies ne peuvent être comparées que si l’application fonctionne."
        "Die Kopien lassen sich nur vergleichen, während die Anwendung läuft."
        "Las copias únicamente se pueden comparar con la aplicación en ejecución.";
    failed(error)
        "The request failed: {error}" "La requête a échoué : {error}"
        "Die Anfrage ist fehlgeschlagen: {error}" "La petición ha fallado: {error}";
    running()
        "The copies are being compared." "Les copies sont en cours de comparaison."
        "Die Kopien werden verglichen." "Se están comparando las copias.";
    running_slowly()
        "The copies are being compared in the background."
        "Les copies sont comparées en arrière-plan."
        "Die Kopien werden im Hintergrund verglichen."
        "Las copias se están comparando en segundo plano.";
    paused()
        "The verification will resume when the secondary is in sync."
        "La vérification reprendra quand le serveur secondaire sera synchronisé."
        "Die Prüfung wird fortgesetzt, sobald der Sekundärserver synchron ist."
        "La verificación continuará cuando el servidor secundario esté sincronizado.";
    repairing()
        "The secondary’s copy is being repaired."
        "La copie du serveur secondaire est en cours de réparation."
        "Die Kopie des sekundären Servers wird repariert."
        "Se está reparando la copia del servidor secundario.";
    never()
        "No full verification has been completed yet."
        "Aucune vérification complète n’a encore été effectuée."
        "Es wurde noch keine vollständige Prüfung abgeschlossen."
        "Todavía no se ha realizado ninguna verificación completa.";
    equal()
        "The copies were identical at the last verification:"
        "Les copies étaient identiques à la dernière vérification :"
        "Bei der letzten Prüfung waren die Kopien identisch:"
        "Las copias eran idénticas en la última verificación:";
    differences(count)
        "Differences: {count}." "Différences : {count}."
        "Unterschiede: {count}." "Diferencias: {count}.";
    cut_short()
        "The verification stopped at this number of differences, so there may be more."
        "La vérification s’est arrêtée à ce nombre de différences ; il peut y en avoir d’autres."
        "Die Prüfung wurde bei dieser Zahl von Unterschieden abgebrochen; es kann weitere geben."
        "La verificación se detuvo al llegar a este número de diferencias; puede haber más.";
    links(count)
        "Names whose hard links were not compared, because there are too many: {count}."
        "Noms dont les liens physiques, trop nombreux, n’ont pas été comparés : {count}."
        "Namen, deren Hardlinks wegen ihrer Menge nicht verglichen wurden: {count}."
        "Nombres cuyos enlaces físicos no se compararon por ser demasiados: {count}.";
    what_repair_does()
        "A repair quarantines the secondary’s version and copies the primary’s. If the \
         secondary’s version is the right one, switch over first."
        "Une réparation met la version du serveur secondaire en quarantaine et copie celle du \
         primaire. Si la version du secondaire est la bonne, basculez d’abord."
        "Eine Reparatur stellt die Version des sekundären Servers in Quarantäne und kopiert die \
         des primären. Ist die des sekundären die richtige, schalten Sie zuerst um."
        "Una reparación pone en cuarentena la versión del servidor secundario y copia la del \
         primario. Si la del secundario es la correcta, conmute primero.";
    start() "Verify now" "Vérifier maintenant" "Jetzt prüfen" "Verificar ahora";
    stop()
        "Stop the verification" "Arrêter la vérification"
        "Prüfung beenden" "Detener la verificación";
    repair()
        "Repair the secondary’s copy" "Réparer la copie du secondaire"
        "Kopie des sekundären Servers reparieren" "Reparar la copia del secundario";
    content()
        "The content differs." "Le contenu diffère."
        "Der Inhalt weicht ab." "El contenido difiere.";
    attributes()
        "Owner, permissions or attributes differ."
        "Le propriétaire, les droits ou les attributs diffèrent."
        "Eigentümer, Rechte oder Attribute weichen ab."
        "El propietario, los permisos o los atributos difieren.";
    hard_links()
        "The hard links differ." "Les liens physiques diffèrent."
        "Die Hardlinks weichen ab." "Los enlaces físicos difieren.";
    only_on_primary()
        "Exists only on the primary." "Présent seulement sur le primaire."
        "Nur auf dem Primärserver vorhanden." "Existe únicamente en el primario.";
    only_on_secondary()
        "Exists only on the secondary." "Présent seulement sur le secondaire."
        "Nur auf dem Sekundärserver vorhanden." "Existe únicamente en el secundario.";
    unreadable_on_primary()
        "Unreadable on the primary." "Illisible sur le primaire."
        "Auf dem Primärserver nicht lesbar." "Ilegible en el primario.";
    unreadable_on_secondary()
        "Unreadable on the secondary." "Illisible sur le secondaire."
        "Auf dem Sekundärserver nicht lesbar." "Ilegible en el secundario.";
}
