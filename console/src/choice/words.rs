//! The texts of the pages for choosing data and for re-enabling the witness.

use crate::words::words;

words! {
    title(module)
        "Which server has the correct data for {module}?"
        "Quel serveur a les bonnes données pour {module} ?"
        "Welcher Server hat die richtigen Daten für {module}?"
        "¿Qué servidor tiene los datos correctos de {module}?";
    no_choice(module)
        "{module} does not need a choice of data"
        "Aucun choix de données n’est nécessaire pour {module}"
        "Für {module} ist keine Datenauswahl nötig"
        "No es necesario elegir datos para {module}";
    keep(node)
        "Keep the data on {node}" "Conserver les données de {node}"
        "Daten von {node} behalten" "Conservar los datos de {node}";
    silent()
        "This server is not responding. The state of its data is unknown; it may be newer."
        "Ce serveur est injoignable. L’état de ses données est inconnu ; elles sont peut-être \
         plus récentes."
        "Dieser Server antwortet nicht. Der Stand seiner Daten ist unbekannt; sie könnten neuer \
         sein."
        "Este servidor no responde. Se desconoce el estado de sus datos; podrían ser más \
         recientes.";
    runs_now()
        "The application is running on this server."
        "L’application est en service sur ce serveur."
        "Die Anwendung läuft auf diesem Server."
        "La aplicación se está ejecutando en este servidor.";
    incomplete()
        "This copy may be incomplete." "Cette copie est peut-être incomplète."
        "Diese Kopie kann unvollständig sein." "Esta copia puede estar incompleta.";
    outdated()
        "This copy is out of date: the other server continued without it."
        "Cette copie est obsolète : l’autre serveur a continué sans elle."
        "Diese Kopie ist veraltet: Der andere Server hat ohne sie weitergearbeitet."
        "Esta copia está desactualizada: el otro servidor continuó sin ella.";
    in_sync_until()
        "In sync with the other server until:" "Synchronisé avec l’autre serveur jusqu’au :"
        "Synchron mit dem anderen Server bis:" "Sincronizado con el otro servidor hasta:";
    alone_since()
        "Ran standalone from:" "En mode autonome à partir du :"
        "Im Einzelbetrieb ab:" "En modo autónomo desde:";
    alone_until()
        "Ran standalone until:" "En mode autonome jusqu’au :"
        "Im Einzelbetrieb bis:" "En modo autónomo hasta:";
    changed(files, size)
        "Files changed since last in sync: {files} ({size})"
        "Fichiers modifiés depuis la perte de synchronisation : {files} ({size})"
        "Seit dem letzten synchronen Stand geänderte Dateien: {files} ({size})"
        "Archivos modificados desde que se perdió la sincronización: {files} ({size})";
    in_all(files, size)
        "Total files: {files} ({size})" "Nombre total de fichiers : {files} ({size})"
        "Dateien insgesamt: {files} ({size})" "Total de archivos: {files} ({size})";
    newest() "Latest changes:" "Dernières modifications :" "Letzte Änderungen:" "Últimos cambios:";
    empty()
        "This copy is empty." "Cette copie est vide."
        "Diese Kopie ist leer." "Esta copia está vacía.";
    partial()
        "The count is incomplete: there may be more files, including newer ones."
        "Le comptage est incomplet : il peut y avoir d’autres fichiers, y compris plus récents."
        "Die Zählung ist unvollständig: Es kann weitere, auch neuere Dateien geben."
        "El recuento está incompleto: puede haber más archivos, incluso más recientes.";
    uncounted()
        "The files could not be counted. Check them directly on the server."
        "Impossible de compter les fichiers. Vérifiez-les directement sur le serveur."
        "Die Dateien konnten nicht gezählt werden. Prüfen Sie sie direkt auf dem Server."
        "No se han podido contar los archivos. Revíselos directamente en el servidor.";
    other_replaced()
        "This data will be copied to the other server. Its files that differ are not deleted: they \
         are quarantined in .havre/diverged in its data folder."
        "Ces données seront copiées sur l’autre serveur. Ses fichiers divergents ne sont pas \
         supprimés : ils sont mis en quarantaine dans .havre/diverged, dans son dossier de données."
        "Diese Daten werden auf den anderen Server kopiert. Seine abweichenden Dateien werden \
         nicht gelöscht, sondern in seinem Datenordner unter .havre/diverged in Quarantäne \
         gestellt."
        "Estos datos se copiarán al otro servidor. Sus archivos distintos no se eliminan: se ponen \
         en cuarentena en .havre/diverged, dentro de su carpeta de datos.";
    other_quarantined()
        "If you are not sure, find out which server users worked on last. The other server will \
         be stopped and resynced. Its files that differ are not deleted: they are quarantined in \
         .havre/diverged in its data folder."
        "En cas de doute, renseignez-vous sur le dernier serveur utilisé. L’autre serveur sera \
         arrêté puis resynchronisé. Ses fichiers divergents ne sont pas supprimés : ils sont mis \
         en quarantaine dans .havre/diverged, sous son dossier de données."
        "Klären Sie im Zweifel, auf welchem Server zuletzt gearbeitet wurde. Der andere Server \
         wird gestoppt und resynchronisiert. Seine abweichenden Dateien werden nicht gelöscht, \
         sondern in seinem Datenordner unter .havre/diverged in Quarantäne gestellt."
        "Si tiene dudas, averigüe en qué servidor se trabajó por última vez. El otro servidor se \
         detendrá y se resincronizará. Sus archivos divergentes no se borran: quedan en \
         cuarentena en .havre/diverged, dentro de su carpeta de datos.";
    may_be_damaged()
        "An incomplete copy may be corrupt. It is safer to recover a server that has the complete \
         data, or to restore a backup."
        "Une copie incomplète peut être corrompue. Il est plus sûr de rétablir un serveur dont \
         les données sont complètes, ou de restaurer une sauvegarde."
        "Eine unvollständige Kopie kann beschädigt sein. Sicherer ist es, einen Server mit \
         vollständigen Daten wieder in Betrieb zu nehmen oder eine Sicherung einzuspielen."
        "Una copia incompleta puede estar dañada. Es más seguro recuperar un servidor que tenga \
         los datos completos o restaurar una copia de seguridad.";
    only_if_lost()
        "Do this only if the other server is powered off and cannot be recovered in time."
        "À ne faire que si l’autre serveur est éteint et ne peut pas être rétabli à temps."
        "Tun Sie das nur, wenn der andere Server ausgeschaltet ist und nicht rechtzeitig \
         wiederhergestellt werden kann."
        "Hágalo únicamente si el otro servidor está apagado y no se puede recuperar a tiempo.";
    only_if_off()
        "Do this only if you are sure that the other server is powered off. Otherwise both \
         servers will run the application and their data will diverge (split brain)."
        "À ne faire que si vous êtes certain que l’autre serveur est éteint. Sinon, l’application \
         tournera sur les deux serveurs et leurs données divergeront (split-brain)."
        "Tun Sie das nur, wenn der andere Server mit Sicherheit ausgeschaltet ist. Sonst läuft \
         die Anwendung auf beiden Servern, und ihre Daten laufen auseinander (Split-Brain)."
        "Hágalo únicamente si tiene la certeza de que el otro servidor está apagado. De lo \
         contrario, ambos ejecutarán la aplicación y sus datos divergirán (split-brain).";
    other_loses()
        "Changes that exist only on the other server will be lost, because its copy is \
         overwritten when it rejoins."
        "Les modifications présentes uniquement sur l’autre serveur seront perdues, car sa copie \
         sera écrasée à son retour."
        "Änderungen, die nur auf dem anderen Server vorliegen, gehen verloren, weil seine Kopie \
         bei seiner Rückkehr überschrieben wird."
        "Se perderán los cambios que existan únicamente en el otro servidor, porque su copia se \
         sobrescribirá cuando se reincorpore.";
    witness_dropped()
        "This disables the witness for this application on the chosen server. When the witness \
         and the other server are back, you can re-enable the witness from the overview. Until \
         you do, the other server waits."
        "Le témoin sera désactivé pour cette application sur le serveur choisi. Au retour du \
         témoin et de l’autre serveur, vous pourrez le réactiver depuis la vue d’ensemble. D’ici \
         là, l’autre serveur restera en attente."
        "Damit wird der Witness für diese Anwendung auf dem gewählten Server deaktiviert. Sobald \
         der Witness und der andere Server wieder erreichbar sind, können Sie ihn in der \
         Übersicht wieder aktivieren. Bis dahin wartet der andere Server."
        "Se desactivará el testigo para esta aplicación en el servidor elegido. Cuando vuelvan el \
         testigo y el otro servidor, podrá reactivarlo desde el resumen. Hasta entonces, el otro \
         servidor quedará en espera.";
    witness_restored(primary, secondary)
        "The application restarts on {primary}, and users wait during the restart. {secondary} \
         receives the settings and data from {primary}."
        "L’application redémarre sur {primary} ; le service est interrompu pendant ce temps. \
         {secondary} reçoit les réglages et les données de {primary}."
        "Die Anwendung wird auf {primary} neu gestartet; währenddessen müssen Benutzer warten. \
         {secondary} erhält die Einstellungen und Daten von {primary}."
        "La aplicación se reinicia en {primary}; el servicio se interrumpe mientras tanto. \
         {secondary} recibe los ajustes y los datos de {primary}.";
    witness_not_off()
        "The witness is not disabled for this application."
        "Le témoin n’est pas désactivé pour cette application."
        "Der Witness ist für diese Anwendung nicht deaktiviert."
        "El testigo no está desactivado para esta aplicación.";
    needs_choice()
        "Each server has changes that the other lacks. First choose which data to keep."
        "Chaque serveur a des modifications que l’autre n’a pas. Choisissez d’abord les données."
        "Jeder Server hat Änderungen, die dem anderen fehlen. Wählen Sie zuerst die Daten."
        "Cada servidor tiene cambios que le faltan al otro. Elija primero qué datos conservar.";
    needs_primary()
        "The application must be running on exactly one server."
        "L’application doit être en service sur un seul serveur."
        "Die Anwendung muss dazu auf genau einem Server laufen."
        "La aplicación debe estar en ejecución en un único servidor.";
    needs_server(node)
        "{node} must be back online first."
        "{node} doit d’abord être de nouveau joignable."
        "{node} muss zuerst wieder erreichbar sein."
        "Primero, {node} debe volver a estar disponible.";
    needs_witness()
        "The witness must be back online first."
        "Le témoin doit d’abord être de nouveau joignable."
        "Der Witness muss zuerst wieder erreichbar sein."
        "Primero, el testigo debe volver a estar disponible.";
    witness_needs_admin()
        "This changes the settings and requires the admin role."
        "Cette action modifie les réglages et nécessite le rôle admin."
        "Diese Aktion ändert die Einstellungen und erfordert die Rolle admin."
        "Esta acción cambia los ajustes y requiere el rol admin.";
    type_off(node)
        "To confirm that {node} is powered off, type its name"
        "Pour confirmer que {node} est éteint, saisissez son nom"
        "Bestätigen Sie durch Eingabe des Namens, dass {node} ausgeschaltet ist"
        "Para confirmar que {node} está apagado, escriba su nombre";
    type_name()
        "To confirm, type the name of the server whose data you want to keep"
        "Pour confirmer, saisissez le nom du serveur dont vous voulez conserver les données"
        "Geben Sie zur Bestätigung den Namen des Servers ein, dessen Daten Sie behalten möchten"
        "Para confirmar, escriba el nombre del servidor cuyos datos desea conservar";
    run()
        "Continue with this data" "Continuer avec ces données"
        "Mit diesen Daten fortfahren" "Continuar con estos datos";
    later() "Decide later" "Décider plus tard" "Später entscheiden" "Decidir más tarde";
    needs_control()
        "Choosing data requires the control or admin role."
        "Le choix des données nécessite le rôle control ou admin."
        "Die Datenauswahl erfordert die Rolle control oder admin."
        "Para elegir los datos se necesita el rol control o admin.";
    needs_admin()
        "Running without the witness changes the settings and requires the admin role."
        "Le fonctionnement sans témoin modifie les réglages et nécessite le rôle admin."
        "Der Betrieb ohne Witness ändert die Einstellungen und erfordert die Rolle admin."
        "Funcionar sin el testigo cambia los ajustes y requiere el rol admin.";
    select_one()
        "Nothing was changed. Select the server whose data you want to keep."
        "Rien n’a été modifié. Sélectionnez le serveur dont vous voulez conserver les données."
        "Es wurde nichts geändert. Wählen Sie den Server, dessen Daten Sie behalten möchten."
        "No se ha cambiado nada. Seleccione el servidor cuyos datos desea conservar.";
    name_differs(node)
        "Nothing was changed. You selected {node}, but the name that you typed does not match."
        "Rien n’a été modifié. Vous avez sélectionné {node}, mais le nom saisi ne correspond pas."
        "Es wurde nichts geändert. Sie haben {node} gewählt, aber der eingegebene Name stimmt \
         nicht überein."
        "No se ha cambiado nada. Ha seleccionado {node}, pero el nombre escrito no coincide.";
    confirm_off(node)
        "Nothing was changed. Make sure that {node} is powered off, then type its name."
        "Rien n’a été modifié. Assurez-vous que {node} est éteint, puis saisissez son nom."
        "Es wurde nichts geändert. Stellen Sie sicher, dass {node} ausgeschaltet ist, und geben \
         Sie dann seinen Namen ein."
        "No se ha cambiado nada. Asegúrese de que {node} está apagado y escriba su nombre.";
    has_changed()
        "Nothing was changed, because this page is out of date. Reload the page."
        "Rien n’a été modifié, car cette page n’est plus à jour. Rechargez-la."
        "Es wurde nichts geändert, weil diese Seite nicht mehr aktuell ist. Laden Sie sie neu."
        "No se ha cambiado nada porque esta página está desactualizada. Vuelva a cargarla.";
    failed(reason)
        "The operation could not be completed ({reason}). Check the current state in the overview."
        "L’opération n’a pas abouti ({reason}). Consultez l’état actuel dans la vue d’ensemble."
        "Der Vorgang konnte nicht abgeschlossen werden ({reason}). Den aktuellen Zustand zeigt \
         die Übersicht."
        "No se ha podido completar la operación ({reason}). Consulte el estado actual en el \
         resumen.";
    goes_on()
        "The operation is still in progress. You can leave this page and follow it in the \
         overview."
        "L’opération est toujours en cours. Vous pouvez quitter cette page et la suivre dans la \
         vue d’ensemble."
        "Der Vorgang läuft noch. Sie können diese Seite verlassen und ihn in der Übersicht \
         verfolgen."
        "La operación sigue en curso. Puede salir de esta página y seguirla en el resumen.";
}
