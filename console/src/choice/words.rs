//! Texts of the choice of data.

use crate::words::words;

words! {
    title(module)
        "Which server has the right data for {module}?"
        "Quel serveur a les bonnes données pour {module} ?"
        "Welcher Server hat die richtigen Daten für {module}?"
        "¿Qué servidor tiene los datos correctos de {module}?";
    no_choice(module)
        "There is nothing to choose for {module} now"
        "Il n’y a rien à choisir pour {module} en ce moment"
        "Für {module} gibt es jetzt nichts zu wählen"
        "Ahora no hay nada que elegir para {module}";
    keep(node)
        "Keep the data of {node}"
        "Garder les données de {node}"
        "Daten von {node} behalten"
        "Conservar los datos de {node}";
    silent()
        "This server does not answer. Its data are unknown and may be newer."
        "Ce serveur ne répond pas. Ses données sont inconnues et peut-être plus récentes."
        "Dieser Server antwortet nicht. Seine Daten sind unbekannt und können neuer sein."
        "Este servidor no responde. Sus datos se desconocen y pueden ser más recientes.";
    runs_now()
        "The application runs here now."
        "L’application tourne ici en ce moment."
        "Die Anwendung läuft gerade hier."
        "La aplicación se ejecuta aquí ahora.";
    incomplete()
        "This copy may be incomplete."
        "Cette copie est peut-être incomplète."
        "Diese Kopie kann unvollständig sein."
        "Esta copia puede estar incompleta.";
    outdated()
        "This copy is old: the other server went on without it."
        "Cette copie est ancienne : l’autre serveur a continué sans elle."
        "Diese Kopie ist alt: Der andere Server hat ohne sie weitergearbeitet."
        "Esta copia es antigua: el otro servidor siguió sin ella.";
    in_sync_until()
        "Same as the other server until:"
        "Identique à l’autre serveur jusqu’au :"
        "Gleich mit dem anderen Server bis:"
        "Igual que el otro servidor hasta:";
    alone_since()
        "Worked alone from:"
        "A travaillé seul à partir du :"
        "Allein gearbeitet ab:"
        "Trabajó solo desde:";
    alone_until()
        "Worked alone until:"
        "A travaillé seul jusqu’au :"
        "Allein gearbeitet bis:"
        "Trabajó solo hasta:";
    changed(files, size)
        "Files changed since the servers parted: {files} ({size})"
        "Fichiers modifiés depuis la séparation : {files} ({size})"
        "Seit der Trennung geänderte Dateien: {files} ({size})"
        "Archivos modificados desde la separación: {files} ({size})";
    in_all(files, size)
        "Files in all: {files} ({size})"
        "Fichiers au total : {files} ({size})"
        "Dateien insgesamt: {files} ({size})"
        "Archivos en total: {files} ({size})";
    newest() "Changed last:" "Dernières modifications :" "Zuletzt geändert:" "Últimos cambios:";
    empty()
        "This copy is empty."
        "Cette copie est vide."
        "Diese Kopie ist leer."
        "Esta copia está vacía.";
    partial()
        "Not everything could be counted: there may be more files, and newer ones."
        "Tout n’a pas pu être compté : il peut y avoir d’autres fichiers, plus récents."
        "Nicht alles ließ sich zählen: Es kann mehr und neuere Dateien geben."
        "No se pudo contar todo: puede haber más archivos, y más recientes.";
    uncounted()
        "Its files could not be counted. Look at them on the server itself."
        "Ses fichiers n’ont pas pu être comptés. Examinez-les sur le serveur lui-même."
        "Seine Dateien ließen sich nicht zählen. Sehen Sie auf dem Server selbst nach."
        "No se pudieron contar sus archivos. Revíselos en el propio servidor.";
    other_replaced()
        "The other server gets a copy of these data. What its data folders hold now is overwritten \
         or deleted."
        "L’autre serveur reçoit une copie de ces données. Le contenu actuel de ses dossiers de \
         données est écrasé ou supprimé."
        "Der andere Server erhält eine Kopie dieser Daten. Was jetzt in seinen Datenordnern liegt, \
         wird überschrieben oder gelöscht."
        "El otro servidor recibe una copia de estos datos. Lo que contienen ahora sus carpetas de \
         datos se sobrescribe o se borra.";
    other_kept_aside()
        "If you are not sure, ask on which server people worked last. The other server stops and \
         gets a copy. Its differing files are not deleted: they stay there in .havre/diverged of \
         the data folder."
        "En cas de doute, demandez sur quel serveur on a travaillé en dernier. L’autre serveur \
         s’arrête et reçoit une copie. Ses fichiers différents ne sont pas supprimés : ils restent \
         dans .havre/diverged du dossier de données."
        "Fragen Sie im Zweifel, auf welchem Server zuletzt gearbeitet wurde. Der andere Server \
         stoppt und erhält eine Kopie. Seine abweichenden Dateien werden nicht gelöscht: Sie \
         bleiben dort in .havre/diverged des Datenordners."
        "Si tiene dudas, pregunte en qué servidor se trabajó por última vez. El otro servidor se \
         detiene y recibe una copia. Sus archivos distintos no se borran: quedan en \
         .havre/diverged de la carpeta de datos.";
    may_be_damaged()
        "The application may find an incomplete copy damaged. Bringing back a server with whole \
         data, or a backup, is safer."
        "L’application peut trouver une copie incomplète endommagée. Il est plus sûr de rétablir \
         un serveur aux données complètes, ou une sauvegarde."
        "Eine unvollständige Kopie kann für die Anwendung beschädigt sein. Sicherer ist ein Server \
         mit vollständigen Daten oder eine Sicherung."
        "La aplicación puede encontrar dañada una copia incompleta. Es más seguro recuperar un \
         servidor con datos completos o una copia de seguridad.";
    only_if_lost()
        "Do this only if the other server is off and cannot come back in time."
        "Ne le faites que si l’autre serveur est éteint et ne peut pas revenir à temps."
        "Tun Sie das nur, wenn der andere Server aus ist und nicht rechtzeitig zurückkommt."
        "Hágalo solo si el otro servidor está apagado y no puede volver a tiempo.";
    only_if_off()
        "Do this only if the other server is switched off for certain. If it runs, both do, and \
         their data part."
        "Ne le faites que si l’autre serveur est éteint avec certitude. S’il tourne, les deux \
         tourneront et leurs données divergeront."
        "Tun Sie das nur, wenn der andere Server sicher ausgeschaltet ist. Läuft er, laufen beide, \
         und ihre Daten gehen auseinander."
        "Hágalo solo si el otro servidor está apagado con certeza. Si funciona, funcionarán ambos \
         y sus datos divergirán.";
    other_loses()
        "Changes that only the other server has are lost: its copy is overwritten when it joins \
         again."
        "Les modifications que seul l’autre serveur possède sont perdues : sa copie est écrasée à \
         son retour."
        "Änderungen, die nur der andere Server hat, gehen verloren: Seine Kopie wird bei seiner \
         Rückkehr überschrieben."
        "Los cambios que solo tiene el otro servidor se pierden: su copia se sobrescribe cuando \
         vuelve.";
    witness_dropped()
        "This switches the witness off for this application on the chosen server. When the witness \
         and the other server are back, the overview offers to use the witness again; until then \
         the other server waits."
        "Cela désactive le témoin pour cette application sur le serveur choisi. Au retour du \
         témoin et de l’autre serveur, la vue d’ensemble propose de le réactiver ; d’ici là, \
         l’autre serveur attend."
        "Damit wird der Zeuge für diese Anwendung auf dem gewählten Server abgeschaltet. Sind der \
         Zeuge und der andere Server zurück, bietet die Übersicht an, ihn wieder zu verwenden; bis \
         dahin wartet der andere Server."
        "Esto desactiva el testigo para esta aplicación en el servidor elegido. Cuando vuelvan el \
         testigo y el otro servidor, el resumen ofrece usarlo de nuevo; hasta entonces, el otro \
         servidor espera.";
    witness_restored(primary, secondary)
        "The application is restarted on {primary}, and users wait meanwhile. {secondary} gets the \
         settings and the data of {primary}."
        "L’application redémarre sur {primary}, et les utilisateurs attendent. {secondary} reçoit \
         les réglages et les données de {primary}."
        "Die Anwendung wird auf {primary} neu gestartet; so lange warten die Benutzer. {secondary} \
         erhält die Einstellungen und die Daten von {primary}."
        "La aplicación se reinicia en {primary} y los usuarios esperan mientras tanto. {secondary} \
         recibe los ajustes y los datos de {primary}.";
    witness_not_off()
        "The witness is not switched off for this application."
        "Le témoin n’est pas désactivé pour cette application."
        "Der Zeuge ist für diese Anwendung nicht abgeschaltet."
        "El testigo no está desactivado para esta aplicación.";
    needs_primary()
        "This is possible while the application runs on exactly one server."
        "C’est possible quand l’application tourne sur un seul serveur."
        "Das ist möglich, während die Anwendung auf genau einem Server läuft."
        "Es posible mientras la aplicación se ejecuta en un solo servidor.";
    needs_server(node)
        "This is possible when {node} is back." "Ce sera possible au retour de {node}."
        "Das ist möglich, sobald {node} zurück ist." "Será posible cuando vuelva {node}.";
    needs_witness()
        "This is possible when the witness answers again."
        "Ce sera possible quand le témoin répondra de nouveau."
        "Das ist möglich, sobald der Zeuge wieder antwortet."
        "Será posible cuando el testigo vuelva a responder.";
    witness_needs_admin()
        "This changes settings, and needs the role admin."
        "Cela modifie les réglages et demande le rôle admin."
        "Das ändert Einstellungen und braucht die Rolle admin."
        "Esto cambia los ajustes y requiere el rol admin.";
    type_off(node)
        "Is {node} switched off for certain? Then type its name"
        "{node} est-il éteint avec certitude ? Alors saisissez son nom"
        "Ist {node} sicher ausgeschaltet? Dann geben Sie seinen Namen ein"
        "¿Está {node} apagado con certeza? Entonces escriba su nombre";
    type_name()
        "To confirm, type the name of the server whose data you keep"
        "Pour confirmer, saisissez le nom du serveur dont vous gardez les données"
        "Geben Sie zur Bestätigung den Namen des Servers ein, dessen Daten Sie behalten"
        "Para confirmar, escriba el nombre del servidor cuyos datos conserva";
    run()
        "Run with these data"
        "Démarrer avec ces données"
        "Mit diesen Daten arbeiten"
        "Continuar con estos datos";
    later() "Decide later" "Décider plus tard" "Später entscheiden" "Decidir más tarde";
    needs_control()
        "Choosing data needs the role control or admin."
        "Le choix des données demande le rôle control ou admin."
        "Für die Wahl der Daten ist die Rolle control oder admin nötig."
        "Para elegir los datos se necesita el rol control o admin.";
    needs_admin()
        "Running without the witness changes settings, and needs the role admin."
        "Fonctionner sans le témoin modifie les réglages et demande le rôle admin."
        "Der Betrieb ohne Zeugen ändert Einstellungen und braucht die Rolle admin."
        "Funcionar sin el testigo cambia los ajustes y requiere el rol admin.";
    select_one()
        "Nothing was changed. Select the server whose data you keep."
        "Rien n’a été modifié. Sélectionnez le serveur dont vous gardez les données."
        "Nichts wurde geändert. Wählen Sie den Server, dessen Daten Sie behalten."
        "No se cambió nada. Seleccione el servidor cuyos datos conserva.";
    name_differs(node)
        "Nothing was changed. You selected {node}, but did not type that name."
        "Rien n’a été modifié. Vous avez sélectionné {node}, mais n’avez pas saisi ce nom."
        "Nichts wurde geändert. Sie haben {node} gewählt, aber nicht diesen Namen eingegeben."
        "No se cambió nada. Seleccionó {node}, pero no escribió ese nombre.";
    confirm_off(node)
        "Nothing was changed. Make sure that {node} is off, then type its name."
        "Rien n’a été modifié. Assurez-vous que {node} est éteint, puis saisissez son nom."
        "Nichts wurde geändert. Stellen Sie sicher, dass {node} aus ist, und geben Sie dann seinen \
         Namen ein."
        "No se cambió nada. Asegúrese de que {node} está apagado y escriba su nombre.";
    has_changed()
        "Nothing was changed: the situation is no longer the one on this page. Load the page \
         again."
        "Rien n’a été modifié : la situation n’est plus celle de cette page. Rechargez la page."
        "Nichts wurde geändert: Die Lage ist nicht mehr die auf dieser Seite. Laden Sie die Seite \
         neu."
        "No se cambió nada: la situación ya no es la de esta página. Vuelva a cargarla.";
    failed(reason)
        "The choice could not be carried out to its end ({reason}). The overview shows how things \
         stand."
        "Le choix n’a pas pu être mené à terme ({reason}). La vue d’ensemble montre la situation."
        "Die Wahl ließ sich nicht zu Ende ausführen ({reason}). Die Übersicht zeigt den Stand."
        "La elección no pudo completarse ({reason}). El resumen muestra la situación.";
    goes_on()
        "The servers are still at work on it. You may leave this page; the overview shows how \
         things stand."
        "Les serveurs y travaillent encore. Vous pouvez quitter cette page ; la vue d’ensemble \
         montre la situation."
        "Die Server arbeiten noch daran. Sie können diese Seite verlassen; die Übersicht zeigt den \
         Stand."
        "Los servidores siguen en ello. Puede salir de esta página; el resumen muestra la \
         situación.";
}
