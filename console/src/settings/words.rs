//! The words of the settings.

use havre_runtime::system::host::DAEMON_USER;

pub(super) mod labels;

crate::words::words! {
    replicates_other_files()
        "Where more files are replicated than before, the primary’s files count. The secondary \
         quarantines its files that differ, and asks first if its copy is much larger."
        "Là où davantage de fichiers sont répliqués, ceux du serveur primaire font foi. Le \
         secondaire met en quarantaine ses fichiers qui diffèrent, et demande d’abord si sa copie \
         est bien plus grande."
        "Wo mehr Dateien als bisher repliziert werden, gelten die des primären Servers. Der \
         sekundäre stellt abweichende Dateien in Quarantäne und fragt vorher, wenn seine Kopie \
         viel größer ist."
        "Donde se replican más archivos que antes, valen los del servidor primario. El secundario \
         pone en cuarentena los suyos que difieren y pregunta antes si su copia es mucho mayor.";
    title(module)
        "Settings: {module}" "Réglages : {module}" "Einstellungen: {module}" "Ajustes: {module}";
    nothing_yet()
        "Nothing is protected yet." "Rien n’est encore protégé."
        "Noch ist nichts geschützt." "Aún no hay nada protegido.";
    protect_another()
        "Protect an application" "Protéger une application"
        "Eine Anwendung schützen" "Proteger una aplicación";
    admins_only()
        "Only an admin may see and change settings, because they can hold passwords."
        "Seul un administrateur peut voir et modifier les réglages, car ils peuvent contenir des \
         mots de passe."
        "Nur Administratoren dürfen Einstellungen sehen und ändern, denn sie können Passwörter \
         enthalten."
        "Solo un administrador puede ver y cambiar los ajustes, porque pueden contener \
         contraseñas.";
    unlock_first()
        "Settings can hold passwords. Unlock the buttons at the top of the page to see them."
        "Les réglages peuvent contenir des mots de passe. Déverrouillez les boutons en haut de \
         la page pour les voir."
        "Einstellungen können Passwörter enthalten. Entsperren Sie oben die Schaltflächen, um \
         sie zu sehen."
        "Los ajustes pueden contener contraseñas. Desbloquee los botones arriba para verlos.";
    last_change(by)
        "Last change in the console, by {by}:" "Dernière modification dans la console, par {by} :"
        "Letzte Änderung in der Konsole, von {by}:" "Último cambio en la consola, de {by}:";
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
        "Scripts run as {DAEMON_USER}, and their text is not checked. A change counts from \
         the next time \
         that the script runs. To remove a script, empty it."
        "Les scripts s’exécutent en tant que {DAEMON_USER} et leur texte n’est pas vérifié. Une \
         modification vaut dès leur prochaine exécution. Pour supprimer un script, videz-le."
        "Skripte laufen als {DAEMON_USER}, ihr Text wird nicht geprüft. Eine Änderung gilt ab dem \
         nächsten Aufruf. Um ein Skript zu entfernen, leeren Sie es."
        "Los scripts se ejecutan como {DAEMON_USER} y su texto no se comprueba. Un cambio \
         vale desde su \
         próxima ejecución. Para eliminar un script, vacíelo.";
    new_script() "New script" "Nouveau script" "Neues Skript" "Nuevo script";
    script_name() "Name" "Nom" "Name" "Nombre";
    write_it() "Write it" "L’écrire" "Schreiben" "Escribirlo";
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
    in_force_until() "In force until:" "En vigueur jusqu’au :" "Gültig bis:" "En vigor hasta:";
    edited_on_disk()
        "Files of this application were edited on the server and not applied. You see what runs. \
         If you apply, those files are replaced, and saved in the folder “backup” of the state \
         directory."
        "Des fichiers de cette application ont été modifiés sur le serveur sans être appliqués. \
         Vous voyez ce qui est en vigueur. Si vous appliquez, ils sont remplacés et sauvegardés \
         dans le dossier « backup » du répertoire d’état."
        "Dateien dieser Anwendung wurden auf dem Server bearbeitet und nicht angewendet. Sie \
         sehen, was gilt. Beim Anwenden werden sie ersetzt und im Ordner „backup“ des \
         Zustandsverzeichnisses gesichert."
        "Se editaron archivos de esta aplicación en el servidor sin aplicarlos. Usted ve lo que \
         está en vigor. Si aplica, se sustituyen y se guardan en la carpeta «backup» del \
         directorio de estado.";
    line(number) "Line {number}" "Ligne {number}" "Zeile {number}" "Línea {number}";
    correct_it() "Correct it" "Corriger" "Korrigieren" "Corregir";
    what_changes() "What changes" "Ce qui change" "Was sich ändert" "Qué cambia";
    nothing_changed()
        "You have changed nothing so far." "Vous n’avez encore rien modifié."
        "Sie haben bisher nichts geändert." "Todavía no ha cambiado nada.";
    show_newer()
        "These settings have changed. Show the new ones."
        "Ces réglages ont changé. Afficher les nouveaux."
        "Diese Einstellungen wurden geändert. Die neuen anzeigen."
        "Estos ajustes han cambiado. Mostrar los nuevos.";
    setting() "Setting" "Réglage" "Einstellung" "Ajuste";
    now() "Now" "Actuel" "Jetzt" "Ahora";
    new() "New" "Nouveau" "Neu" "Nuevo";
    stop_needed() "Needs a stop" "Arrêt nécessaire" "Stopp nötig" "Requiere parada";
    changed() "changed" "modifié" "geändert" "modificado";
    added() "added" "ajouté" "hinzugefügt" "añadido";
    removed() "removed" "supprimé" "entfernt" "eliminado";
    lines_of(path)
        "Changed lines of {path}" "Lignes modifiées de {path}"
        "Geänderte Zeilen in {path}" "Líneas modificadas de {path}";
    no_interruption()
        "Nothing is stopped for this change." "Rien n’est arrêté pour cette modification."
        "Für diese Änderung wird nichts gestoppt." "No se detiene nada para este cambio.";
    will_stop(nodes)
        "The application is stopped on {nodes} and then started again. Its users there wait \
         meanwhile."
        "L’application est arrêtée sur {nodes}, puis redémarrée. Ses utilisateurs y attendent \
         entre-temps."
        "Die Anwendung wird auf {nodes} gestoppt und dann wieder gestartet. Ihre Benutzer dort \
         warten so lange."
        "La aplicación se detiene en {nodes} y luego se inicia de nuevo. Sus usuarios allí \
         esperan mientras tanto.";
    apply() "Apply" "Appliquer" "Anwenden" "Aplicar";
    apply_on(nodes)
        "Apply on {nodes}" "Appliquer sur {nodes}" "Auf {nodes} anwenden" "Aplicar en {nodes}";
    stop_and_apply(nodes)
        "Stop, apply on {nodes}, start" "Arrêter, appliquer sur {nodes}, démarrer"
        "Stoppen, auf {nodes} anwenden, starten" "Detener, aplicar en {nodes}, iniciar";
    discard()
        "Discard my changes" "Abandonner mes modifications"
        "Meine Änderungen verwerfen" "Descartar mis cambios";
    keep_mine()
        "Go on with my changes" "Continuer avec mes modifications"
        "Mit meinen Änderungen fortfahren" "Seguir con mis cambios";
    only_here() "This server only" "Ce serveur seulement" "Nur dieser Server" "Solo este servidor";
    only_here_warning(node)
        "{node} keeps the old settings, and may be unable to take over until it has the new \
         ones. When it is back, open this page again and apply on all servers."
        "{node} garde les anciens réglages et risque de ne pas pouvoir prendre le relais sans \
         les nouveaux. À son retour, rouvrez cette page et appliquez sur tous les serveurs."
        "{node} behält die alten Einstellungen und kann ohne die neuen womöglich nicht \
         übernehmen. Wenn er zurück ist, öffnen Sie diese Seite und wenden Sie sie auf allen \
         Servern an."
        "{node} conserva los ajustes antiguos y quizá no pueda tomar el relevo sin los nuevos. \
         Cuando vuelva, abra de nuevo esta página y aplique en todos los servidores.";
    applied()
        "The settings are applied." "Les réglages sont appliqués."
        "Die Einstellungen sind angewendet." "Los ajustes están aplicados.";
    applied_with_problems(nodes)
        "The settings are in force on {nodes}, but the following failed. Repair it, then open \
         this page again."
        "Les réglages sont en vigueur sur {nodes}, mais ce qui suit a échoué. Corrigez-le, puis \
         rouvrez cette page."
        "Die Einstellungen gelten auf {nodes}, aber Folgendes schlug fehl. Beheben Sie es und \
         öffnen Sie diese Seite erneut."
        "Los ajustes están en vigor en {nodes}, pero falló lo siguiente. Corríjalo y abra de \
         nuevo esta página.";
    all_stopped()
        "The application is stopped everywhere: changes interrupt nobody."
        "L’application est arrêtée partout : les modifications n’interrompent personne."
        "Die Anwendung ist überall gestoppt: Änderungen unterbrechen niemanden."
        "La aplicación está detenida en todas partes: los cambios no interrumpen a nadie.";
    not_editable(path)
        "{path} cannot be edited here. That takes a UTF-8 text of up to 1 MiB, or a new script \
         with a name of letters, digits, _, - and dots."
        "{path} ne peut pas être modifié ici. Il faut un texte UTF-8 de 1 Mio au plus, ou un \
         nouveau script au nom fait de lettres, chiffres, _, - et points."
        "{path} lässt sich hier nicht bearbeiten. Das geht mit UTF-8-Text bis 1 MiB oder einem \
         neuen Skript mit einem Namen aus Buchstaben, Ziffern, _, - und Punkten."
        "{path} no se puede editar aquí. Hace falta un texto UTF-8 de hasta 1 MiB, o un script \
         nuevo con un nombre de letras, cifras, _, - y puntos.";
    correct_first()
        "Correct the errors first." "Corrigez d’abord les erreurs."
        "Korrigieren Sie zuerst die Fehler." "Corrija primero los errores.";
    outdated()
        "These settings were changed while you were editing, so your changes are not applied. \
         They are kept: check that they undo nothing before you go on."
        "Ces réglages ont été modifiés pendant votre saisie ; vos modifications ne sont donc pas \
         appliquées. Elles sont conservées : vérifiez qu’elles n’annulent rien avant de \
         continuer."
        "Diese Einstellungen wurden inzwischen geändert, Ihre Änderungen sind daher nicht \
         angewendet. Sie bleiben erhalten: prüfen Sie, ob sie etwas rückgängig machen, bevor Sie \
         fortfahren."
        "Estos ajustes cambiaron mientras usted editaba, así que sus cambios no se han aplicado. \
         Se conservan: compruebe que no deshacen nada antes de seguir.";
    claimed(by)
        "Another change of these settings is being applied right now ({by}). Wait until it has \
         ended."
        "Une autre modification de ces réglages est en cours ({by}). Attendez qu’elle se termine."
        "Gerade wird eine andere Änderung dieser Einstellungen angewendet ({by}). Warten Sie \
         deren Ende ab."
        "Se está aplicando otro cambio de estos ajustes ({by}). Espere a que termine.";
    differs(node)
        "{node} has other settings than this server. Applying from here overwrites them; if \
         those are the right ones, apply from there."
        "{node} a d’autres réglages que ce serveur. Appliquer d’ici les écrase ; si ce sont les \
         bons, appliquez depuis là-bas."
        "{node} hat andere Einstellungen als dieser Server. Anwenden von hier überschreibt sie; \
         sind sie die richtigen, wenden Sie sie von dort an."
        "{node} tiene otros ajustes que este servidor. Aplicar desde aquí los sobrescribe; si \
         son los correctos, aplique desde allí.";
    drops_member(node)
        "{node} would no longer belong to this application. Stop it there and run “havre module \
         deconfig” there first."
        "{node} ne ferait plus partie de cette application. Arrêtez-la d’abord sur ce serveur et \
         lancez-y « havre module deconfig »."
        "{node} würde nicht mehr zu dieser Anwendung gehören. Stoppen Sie sie zuerst dort und \
         führen Sie dort „havre module deconfig“ aus."
        "{node} dejaría de pertenecer a esta aplicación. Deténgala primero allí y ejecute allí \
         «havre module deconfig».";
    silent(node)
        "{node} does not answer, and settings are applied on all servers or on none. Your \
         changes stay a draft until it is back."
        "{node} ne répond pas, et les réglages s’appliquent sur tous les serveurs ou sur aucun. \
         Vos modifications restent un brouillon jusqu’à son retour."
        "{node} antwortet nicht, und Einstellungen werden auf allen Servern angewendet oder auf \
         keinem. Ihre Änderungen bleiben ein Entwurf, bis er zurück ist."
        "{node} no responde, y los ajustes se aplican en todos los servidores o en ninguno. Sus \
         cambios quedan como borrador hasta que vuelva.";
    split_brain()
        "The servers have different data. Settings can only be read until you have chosen, in \
         the overview, which data to keep."
        "Les serveurs ont des données différentes. Les réglages sont en lecture seule tant que \
         vous n’avez pas choisi, dans la vue d’ensemble, les données à garder."
        "Die Server haben verschiedene Daten. Einstellungen sind nur lesbar, bis Sie in der \
         Übersicht gewählt haben, welche Daten bleiben."
        "Los servidores tienen datos distintos. Los ajustes son de solo lectura hasta que elija, \
         en el resumen, qué datos conservar.";
    copying()
        "Data are being copied. Apply your changes when that has ended, or first stop the \
         application on the server that receives them."
        "Une copie des données est en cours. Appliquez vos modifications ensuite, ou arrêtez \
         d’abord l’application sur le serveur qui les reçoit."
        "Daten werden gerade kopiert. Wenden Sie Ihre Änderungen danach an, oder stoppen Sie \
         zuerst die Anwendung auf dem empfangenden Server."
        "Se están copiando datos. Aplique sus cambios cuando termine, o detenga primero la \
         aplicación en el servidor que los recibe.";
    needs_stop()
        "Nothing was changed: this change needs a stop of the application. Agree to the stop, or \
         stop it first."
        "Rien n’a été modifié : cette modification exige un arrêt de l’application. Acceptez \
         l’arrêt, ou arrêtez-la d’abord."
        "Nichts wurde geändert: dafür muss die Anwendung stoppen. Stimmen Sie dem Stopp zu, oder \
         stoppen Sie sie zuerst."
        "No se ha cambiado nada: este cambio exige detener la aplicación. Acepte la parada, o \
         deténgala primero.";
    does_not_stop(node)
        "The settings are unchanged: the application has not stopped on {node}. Look at the \
         overview, and start it again if needed."
        "Les réglages sont inchangés : l’application ne s’est pas arrêtée sur {node}. Consultez \
         la vue d’ensemble et redémarrez-la au besoin."
        "Die Einstellungen sind unverändert: die Anwendung hat auf {node} nicht gestoppt. Sehen \
         Sie in die Übersicht und starten Sie sie bei Bedarf wieder."
        "Los ajustes no han cambiado: la aplicación no se ha detenido en {node}. Mire el resumen \
         y vuelva a iniciarla si hace falta.";
    objections()
        "A server did not take the settings, so they were changed on none."
        "Un serveur n’a pas accepté les réglages ; ils n’ont donc été modifiés sur aucun."
        "Ein Server hat die Einstellungen nicht angenommen, sie wurden daher auf keinem geändert."
        "Un servidor no aceptó los ajustes, así que no se cambiaron en ninguno.";
    failed()
        "That did not work; the settings are unchanged."
        "Cela a échoué ; les réglages sont inchangés."
        "Das schlug fehl; die Einstellungen sind unverändert."
        "No ha funcionado; los ajustes no han cambiado.";
}
