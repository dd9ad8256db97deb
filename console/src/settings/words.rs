//! The texts of the settings pages.

use havre_runtime::system::host::DAEMON_USER;

pub(super) mod labels;

crate::words::words! {
    replicates_other_files()
        "For newly replicated files, the primary’s copy wins. The secondary quarantines its files \
         that differ, and asks for confirmation first if its copy is much larger."
        "Pour les fichiers nouvellement répliqués, la copie du primaire fait foi. Le secondaire \
         met ses fichiers divergents en quarantaine et demande d’abord confirmation si sa copie \
         est bien plus volumineuse."
        "Bei neu replizierten Dateien gilt die Kopie des Primärservers. Der Sekundärserver stellt \
         abweichende Dateien in Quarantäne und verlangt vorher eine Bestätigung, wenn seine Kopie \
         viel größer ist."
        "Para los archivos que pasan a replicarse prevalece la copia del primario. El secundario \
         pone en cuarentena sus archivos divergentes y pide antes confirmación si su copia es \
         mucho mayor.";
    title(module)
        "Settings: {module}" "Réglages : {module}" "Einstellungen: {module}" "Ajustes: {module}";
    nothing_yet()
        "Nothing is protected yet." "Rien n’est encore protégé."
        "Noch ist nichts geschützt." "Aún no hay nada protegido.";
    protect_another()
        "Protect an application" "Protéger une application"
        "Eine Anwendung schützen" "Proteger una aplicación";
    admins_only()
        "Only an administrator can view and change settings, because they may contain passwords."
        "Seul un administrateur peut voir et modifier les réglages, car ils peuvent contenir des \
         mots de passe."
        "Nur Administratoren dürfen Einstellungen sehen und ändern, denn sie können Passwörter \
         enthalten."
        "Hay que ser administrador para ver y cambiar los ajustes, ya que pueden contener \
         contraseñas.";
    unlock_first()
        "Settings may contain passwords. To view them, unlock your session at the top of the page."
        "Les réglages peuvent contenir des mots de passe. Pour les afficher, déverrouillez votre \
         session en haut de la page."
        "Einstellungen können Passwörter enthalten. Entsperren Sie Ihre Sitzung oben auf der \
         Seite, um sie anzuzeigen."
        "Los ajustes pueden contener contraseñas. Para verlos, desbloquee su sesión en la parte \
         superior de la página.";
    last_change(by)
        "Last changed in the console by {by}:"
        "Dernière modification dans la console par {by} :"
        "Zuletzt in der Konsole geändert von {by}:"
        "Último cambio en la consola, realizado por {by}:";
    not_here(node)
        "{node} does not have the settings of this application."
        "{node} n’a pas les réglages de cette application."
        "{node} hat die Einstellungen dieser Anwendung nicht."
        "{node} no tiene los ajustes de esta aplicación.";
    form() "Form" "Formulaire" "Formular" "Formulario";
    file() "XML file" "Fichier XML" "XML-Datei" "Archivo XML";
    scripts() "Scripts" "Scripts" "Skripte" "Scripts";
    versions(count)
        "Earlier versions ({count})" "Versions précédentes ({count})"
        "Frühere Versionen ({count})" "Versiones anteriores ({count})";
    download()
        "Download as a package" "Télécharger le paquet"
        "Als Paket herunterladen" "Descargar como paquete";
    about_scripts()
        "Scripts run as {DAEMON_USER}. A change takes effect the next time the script runs. To \
         remove a script, delete its content."
        "Les scripts s’exécutent en tant que {DAEMON_USER}. Une modification prend effet à la \
         prochaine exécution. Pour supprimer un script, effacez son contenu."
        "Skripte laufen als {DAEMON_USER}. Eine Änderung gilt ab dem nächsten Aufruf. Um ein \
         Skript zu entfernen, löschen Sie seinen Inhalt."
        "Los scripts se ejecutan como {DAEMON_USER}. Los cambios surten efecto en la siguiente \
         ejecución. Para eliminar un script, borre su contenido.";
    checking()
        "The servers are checking this change…" "Les serveurs vérifient cette modification…"
        "Die Server prüfen diese Änderung…" "Los servidores están comprobando este cambio…";
    servers_accept()
        "The checks on the servers found no problem."
        "Les vérifications sur les serveurs n’ont révélé aucun problème."
        "Die Prüfungen auf den Servern haben kein Problem ergeben."
        "Las comprobaciones en los servidores no han encontrado ningún problema.";
    run_confcheck()
        "Run the module’s confcheck with this script"
        "Exécuter le confcheck du module avec ce script"
        "confcheck des Moduls mit diesem Skript ausführen"
        "Ejecutar el confcheck del módulo con este script";
    folder_not_made(path, node, error)
        "The folder {path} could not be created on {node}: {error}"
        "Le dossier {path} n’a pas pu être créé sur {node} : {error}"
        "Der Ordner {path} konnte auf {node} nicht angelegt werden: {error}"
        "No se ha podido crear la carpeta {path} en {node}: {error}";
    new_script() "New script" "Nouveau script" "Neues Skript" "Nuevo script";
    script_name() "Name" "Nom" "Name" "Nombre";
    write_it() "Create" "Créer" "Erstellen" "Crear";
    about_versions(count)
        "The last {count} versions are kept, with their scripts. Choose one to see what would \
         change."
        "Les {count} dernières versions sont conservées, avec leurs scripts. Choisissez-en une \
         pour voir ce qui changerait."
        "Die letzten {count} Versionen bleiben samt Skripten erhalten. Wählen Sie eine, um zu \
         sehen, was sich ändern würde."
        "Se guardan las últimas {count} versiones, con sus scripts. Elija una para ver qué \
         cambiaría.";
    no_versions()
        "There is no earlier version yet." "Il n’y a pas encore de version précédente."
        "Es gibt noch keine frühere Version." "Aún no hay ninguna versión anterior.";
    in_force_until() "Active until:" "Active jusqu’au :" "Aktiv bis:" "Activa hasta:";
    edited_on_disk()
        "Files of this application were edited on the server but not applied. This page shows the \
         active settings. If you apply changes, the edited files are saved to the “backup” folder \
         of the state directory and then replaced."
        "Des fichiers de cette application ont été modifiés sur le serveur sans être appliqués. \
         Cette page affiche les réglages actifs. Si vous appliquez des modifications, ces \
         fichiers seront sauvegardés dans le dossier « backup » du répertoire d’état, puis \
         remplacés."
        "Dateien dieser Anwendung wurden auf dem Server bearbeitet, aber nicht angewendet. Diese \
         Seite zeigt die aktiven Einstellungen. Beim Anwenden werden die bearbeiteten Dateien im \
         Ordner „backup“ des Zustandsverzeichnisses gesichert und dann ersetzt."
        "Se han editado archivos de esta aplicación en el servidor sin aplicarlos. Esta página \
         muestra los ajustes activos. Si aplica cambios, los archivos editados se guardarán en la \
         carpeta «backup» del directorio de estado y después se sustituirán.";
    line(number) "Line {number}" "Ligne {number}" "Zeile {number}" "Línea {number}";
    correct_it() "Fix" "Corriger" "Korrigieren" "Corregir";
    what_changes() "Changes" "Modifications" "Änderungen" "Cambios";
    nothing_changed()
        "No changes yet." "Aucune modification pour l’instant."
        "Noch keine Änderungen." "Todavía no hay cambios.";
    show_newer()
        "These settings have changed. Load the current version."
        "Ces réglages ont changé. Charger la version actuelle."
        "Diese Einstellungen wurden geändert. Aktuelle Version laden."
        "Estos ajustes han cambiado. Cargar la versión actual.";
    setting() "Setting" "Réglage" "Einstellung" "Ajuste";
    now() "Current" "Actuel" "Aktuell" "Actual";
    new() "New" "Nouveau" "Neu" "Nuevo";
    stop_needed() "Restart required" "Redémarrage requis" "Neustart nötig" "Requiere reinicio";
    changed() "changed" "modifié" "geändert" "modificado";
    added() "added" "ajouté" "hinzugefügt" "añadido";
    removed() "removed" "supprimé" "entfernt" "eliminado";
    lines_of(path)
        "Changed lines in {path}" "Lignes modifiées dans {path}"
        "Geänderte Zeilen in {path}" "Líneas modificadas en {path}";
    no_interruption()
        "This change causes no interruption."
        "Cette modification n’entraîne aucune interruption."
        "Diese Änderung verursacht keine Unterbrechung."
        "Este cambio no causa ninguna interrupción.";
    will_stop(nodes)
        "The application will be stopped on {nodes} and started again. Users connected there wait \
         during the restart."
        "L’application sera arrêtée sur {nodes}, puis redémarrée. Le service y sera interrompu \
         pendant ce temps."
        "Die Anwendung wird auf {nodes} gestoppt und wieder gestartet. Dort verbundene Benutzer \
         müssen währenddessen warten."
        "La aplicación se detendrá en {nodes} y se volverá a iniciar. El servicio se interrumpirá \
         allí mientras tanto.";
    apply() "Apply" "Appliquer" "Anwenden" "Aplicar";
    apply_on(nodes)
        "Apply on {nodes}" "Appliquer sur {nodes}" "Auf {nodes} anwenden" "Aplicar en {nodes}";
    stop_and_apply(nodes)
        "Apply and restart on {nodes}" "Appliquer et redémarrer sur {nodes}"
        "Auf {nodes} anwenden und neu starten" "Aplicar y reiniciar en {nodes}";
    discard()
        "Discard my changes" "Abandonner mes modifications"
        "Meine Änderungen verwerfen" "Descartar mis cambios";
    keep_mine()
        "Keep my changes" "Conserver mes modifications"
        "Meine Änderungen beibehalten" "Conservar mis cambios";
    only_here()
        "This server only" "Ce serveur uniquement" "Nur dieser Server" "Únicamente este servidor";
    only_here_warning(node)
        "{node} keeps the old settings, and may be unable to take over until it has the new ones. \
         When it is back online, open this page again and apply the settings on all servers."
        "{node} conserve les anciens réglages et risque de ne pas pouvoir prendre le relais tant \
         qu’il n’a pas les nouveaux. À son retour, rouvrez cette page et appliquez les réglages \
         sur tous les serveurs."
        "{node} behält die alten Einstellungen und kann ohne die neuen möglicherweise nicht \
         übernehmen. Sobald der Server wieder erreichbar ist, öffnen Sie diese Seite erneut und \
         wenden Sie die Einstellungen auf allen Servern an."
        "{node} conserva los ajustes antiguos y puede que no logre tomar el relevo hasta tener \
         los nuevos. Cuando vuelva a estar disponible, abra de nuevo esta página y aplique los \
         ajustes en todos los servidores.";
    applied()
        "The settings have been applied." "Les réglages ont été appliqués."
        "Die Einstellungen wurden angewendet." "Se han aplicado los ajustes.";
    applied_with_problems(nodes)
        "The settings are active on {nodes}, but the following steps failed. Fix the problems, \
         then reload this page."
        "Les réglages sont actifs sur {nodes}, mais les étapes suivantes ont échoué. Corrigez les \
         problèmes, puis rechargez cette page."
        "Die Einstellungen sind auf {nodes} aktiv, aber die folgenden Schritte sind \
         fehlgeschlagen. Beheben Sie die Fehler und laden Sie diese Seite neu."
        "Los ajustes están activos en {nodes}, pero han fallado los pasos siguientes. Corrija los \
         problemas y vuelva a cargar esta página.";
    all_stopped()
        "The application is stopped on all servers, so changes cause no interruption."
        "L’application est arrêtée sur tous les serveurs : les modifications n’entraînent aucune \
         interruption."
        "Die Anwendung ist auf allen Servern gestoppt; Änderungen verursachen daher keine \
         Unterbrechung."
        "La aplicación está detenida en todos los servidores, por lo que los cambios no causan \
         interrupciones.";
    not_editable(path)
        "{path} cannot be edited here. A file must be UTF-8 text of up to 1 MiB. The name of a \
         new script may contain only letters, digits, _, - and dots."
        "{path} ne peut pas être modifié ici. Un fichier doit être un texte UTF-8 de 1 Mio au \
         plus. Le nom d’un nouveau script ne peut contenir que des lettres, des chiffres, _, - et \
         des points."
        "{path} kann hier nicht bearbeitet werden. Eine Datei muss UTF-8-Text bis 1 MiB sein. Der \
         Name eines neuen Skripts darf nur Buchstaben, Ziffern, _, - und Punkte enthalten."
        "{path} no se puede editar aquí. El archivo debe ser texto UTF-8 de hasta 1 MiB. El \
         nombre de un script nuevo únicamente puede contener letras, cifras, _, - y puntos.";
    correct_first()
        "Correct the errors first." "Corrigez d’abord les erreurs."
        "Korrigieren Sie zuerst die Fehler." "Corrija primero los errores.";
    outdated()
        "These settings were changed while you were editing, so your changes have not been \
         applied. Your draft is kept. Before you continue, check that it does not undo the other \
         change."
        "Ces réglages ont été modifiés pendant votre saisie : vos modifications n’ont pas été \
         appliquées. Votre brouillon est conservé. Avant de continuer, vérifiez qu’il n’annule \
         pas l’autre modification."
        "Diese Einstellungen wurden während Ihrer Bearbeitung geändert; Ihre Änderungen wurden \
         daher nicht angewendet. Ihr Entwurf bleibt erhalten. Prüfen Sie vor dem Fortfahren, ob \
         er die andere Änderung rückgängig macht."
        "Estos ajustes han cambiado mientras los editaba, por lo que sus cambios no se han \
         aplicado. Su borrador se conserva. Antes de continuar, compruebe que no deshace el otro \
         cambio.";
    claimed(by)
        "Another change to these settings is being applied ({by}). Wait until it is complete."
        "Une autre modification de ces réglages est en cours ({by}). Attendez qu’elle se termine."
        "Gerade wird eine andere Änderung dieser Einstellungen angewendet ({by}). Warten Sie, bis \
         sie abgeschlossen ist."
        "Se está aplicando otro cambio de estos ajustes ({by}). Espere a que termine.";
    differs(node)
        "{node} has different settings from this server. Applying from here overwrites them. To \
         keep them, apply from the console of that server instead."
        "Les réglages de {node} diffèrent de ceux de ce serveur. Si vous appliquez d’ici, ils \
         seront écrasés. Pour les conserver, appliquez-les depuis la console de cet autre serveur."
        "{node} hat andere Einstellungen als dieser Server. Wenn Sie von hier aus anwenden, \
         werden sie überschrieben. Um sie zu behalten, wenden Sie sie in der Konsole jenes \
         Servers an."
        "{node} tiene ajustes distintos de los de este servidor. Si aplica desde aquí, se \
         sobrescribirán. Para conservarlos, aplíquelos desde la consola de ese servidor.";
    drops_member(node)
        "This change would remove {node} from the application. First stop the application on that \
         server and run “havre module deconfig” there."
        "Cette modification retirerait {node} de l’application. Arrêtez d’abord l’application sur \
         ce serveur, puis exécutez-y « havre module deconfig »."
        "Diese Änderung würde {node} aus der Anwendung entfernen. Stoppen Sie die Anwendung \
         zuerst auf diesem Server und führen Sie dort „havre module deconfig“ aus."
        "Este cambio quitaría {node} de la aplicación. Detenga primero la aplicación en ese \
         servidor y ejecute allí «havre module deconfig».";
    silent(node)
        "{node} is not responding, and settings are applied on all servers or on none. Your \
         changes are kept as a draft until it is back online."
        "{node} est injoignable, or les réglages s’appliquent sur tous les serveurs ou sur aucun. \
         Vos modifications restent à l’état de brouillon jusqu’à son retour."
        "{node} antwortet nicht, und Einstellungen werden nur auf allen Servern zugleich \
         angewendet. Ihre Änderungen bleiben als Entwurf erhalten, bis der Server wieder \
         erreichbar ist."
        "{node} no responde, y los ajustes se aplican en todos los servidores o en ninguno. Sus \
         cambios se conservan como borrador hasta que vuelva a estar disponible.";
    split_brain()
        "Split brain: the servers have different data. Settings are read-only until you choose in \
         the overview which data to keep."
        "Split-brain : les serveurs ont des données différentes. Les réglages sont en lecture \
         seule tant que vous n’avez pas choisi les données à conserver dans la vue d’ensemble."
        "Split-Brain: Die Server haben unterschiedliche Daten. Die Einstellungen sind \
         schreibgeschützt, bis Sie in der Übersicht wählen, welche Daten erhalten bleiben."
        "Split-brain: los servidores tienen datos distintos. Los ajustes no se pueden modificar \
         hasta que elija en el resumen qué datos conservar.";
    copying()
        "A resync is in progress. Apply your changes when it is complete, or first stop the \
         application on the server that is being resynced."
        "Une resynchronisation est en cours. Appliquez vos modifications une fois qu’elle sera \
         terminée, ou arrêtez d’abord l’application sur le serveur en cours de resynchronisation."
        "Eine Resynchronisierung läuft. Wenden Sie Ihre Änderungen danach an oder stoppen Sie die \
         Anwendung zuerst auf dem Server, der resynchronisiert wird."
        "Hay una resincronización en curso. Aplique sus cambios cuando termine, o detenga primero \
         la aplicación en el servidor que se está resincronizando.";
    needs_stop()
        "Nothing was changed, because this change requires stopping the application. Confirm the \
         stop, or stop the application first."
        "Rien n’a été modifié, car cette modification nécessite l’arrêt de l’application. \
         Confirmez l’arrêt, ou arrêtez d’abord l’application."
        "Es wurde nichts geändert, weil die Anwendung für diese Änderung gestoppt werden muss. \
         Bestätigen Sie den Stopp oder stoppen Sie die Anwendung zuerst."
        "No se ha cambiado nada porque este cambio requiere detener la aplicación. Confirme la \
         parada o detenga primero la aplicación.";
    does_not_stop(node)
        "The settings are unchanged, because the application did not stop on {node}. Check the \
         overview, and start the application again if needed."
        "Les réglages sont inchangés, car l’application ne s’est pas arrêtée sur {node}. \
         Consultez la vue d’ensemble et redémarrez l’application si nécessaire."
        "Die Einstellungen sind unverändert, weil sich die Anwendung auf {node} nicht stoppen \
         ließ. Prüfen Sie die Übersicht und starten Sie die Anwendung bei Bedarf wieder."
        "Los ajustes no han cambiado porque la aplicación no se ha detenido en {node}. Consulte \
         el resumen y vuelva a iniciar la aplicación si es necesario.";
    objections()
        "A server did not accept the settings, so they were not changed on any server."
        "Un serveur n’a pas accepté les réglages : ils n’ont donc été modifiés sur aucun serveur."
        "Ein Server hat die Einstellungen nicht angenommen; sie wurden daher auf keinem Server \
         geändert."
        "Un servidor no ha aceptado los ajustes, por lo que no se han cambiado en ninguno.";
    failed()
        "The operation failed. The settings are unchanged."
        "L’opération a échoué. Les réglages sont inchangés."
        "Der Vorgang ist fehlgeschlagen. Die Einstellungen sind unverändert."
        "La operación ha fallado. Los ajustes no han cambiado.";
}
