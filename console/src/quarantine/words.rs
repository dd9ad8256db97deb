//! The texts of the quarantine page.

use crate::words::words;

words! {
    title(name)
        "Quarantined files of {name}" "Fichiers en quarantaine de {name}"
        "Dateien von {name} in Quarantäne" "Archivos en cuarentena de {name}";
    explanation()
        "These files differed from the primary’s. Havre quarantined them instead of overwriting or \
         deleting them. The application does not see them, so copy back what you need."
        "Ces fichiers différaient de ceux du serveur primaire ; l’application ne les voit donc \
         pas. Havre les a conservés au lieu de les écraser ou de les supprimer. Recopiez ce dont \
         vous avez besoin."
        "Diese Dateien wichen von denen des primären Servers ab; die Anwendung sieht sie daher \
         nicht. Havre hat sie aufbewahrt, statt sie zu überschreiben oder zu löschen. Kopieren \
         Sie zurück, was Sie brauchen."
        "Estos archivos diferían de los del servidor primario, por lo que la aplicación no los \
         ve. Havre los conservó en vez de sobrescribirlos o borrarlos. Copie de vuelta lo que \
         necesite.";
    review_files()
        "Review quarantined files" "Examiner les fichiers en quarantaine"
        "Dateien in Quarantäne prüfen" "Revisar los archivos en cuarentena";
    review_resync()
        "Review the paused resync" "Examiner la resynchronisation en pause"
        "Angehaltene Resynchronisierung prüfen" "Revisar la resincronización en pausa";
    nothing()
        "No files are quarantined." "Aucun fichier n’est en quarantaine."
        "Keine Dateien sind in Quarantäne." "No hay archivos en cuarentena.";
    no_answer(node)
        "{node} is not responding." "{node} ne répond pas."
        "{node} antwortet nicht." "{node} no responde.";
    not_done(node, error)
        "The request to {node} failed: {error}" "La requête à {node} a échoué : {error}"
        "Die Anfrage an {node} ist fehlgeschlagen: {error}" "La petición a {node} falló: {error}";
    acknowledge() "Acknowledge" "Acquitter" "Quittieren" "Dar por revisado";
    deletes_nothing()
        "This clears the warning. No files are deleted."
        "L’avertissement disparaît. Aucun fichier n’est supprimé."
        "Die Warnung wird aufgehoben. Es werden keine Dateien gelöscht."
        "Se retira el aviso. No se borra ningún archivo.";
    acknowledged(count)
        "Acknowledged files: {count}." "Fichiers acquittés : {count}."
        "Quittierte Dateien: {count}." "Archivos revisados: {count}.";
    unacknowledged(count)
        "Files to review: {count}." "Fichiers à examiner : {count}."
        "Zu prüfende Dateien: {count}." "Archivos por revisar: {count}.";
    files() "Files" "Fichiers" "Dateien" "Archivos";
    file() "File" "Fichier" "Datei" "Archivo";
    size() "Size" "Taille" "Größe" "Tamaño";
    modified() "Last modified" "Dernière modification" "Zuletzt geändert" "Última modificación";
    not_listed(count)
        "Other files, not listed or since deleted: {count}."
        "Autres fichiers, non listés ou supprimés : {count}."
        "Weitere Dateien, die nicht aufgeführt sind oder gelöscht wurden: {count}."
        "Otros archivos que no se muestran o se borraron: {count}.";
    paused()
        "The resync is paused." "La resynchronisation est en pause."
        "Die Resynchronisierung ist angehalten." "La resincronización está en pausa.";
    amount(files, bytes)
        "{files} file(s), {bytes}" "{files} fichier(s), {bytes}"
        "{files} Datei(en), {bytes}" "{files} archivo(s), {bytes}";
    amount_at_least(files, bytes)
        "at least {files} files, {bytes}" "au moins {files} fichiers, {bytes}"
        "mindestens {files} Dateien, {bytes}" "al menos {files} archivos, {bytes}";
    unknown_amount() "size unknown" "taille inconnue" "Größe unbekannt" "tamaño desconocido";
    both_sides(place, node, replaced, incoming)
        "{place} on {node} ({replaced}) would be replaced by the other server’s copy ({incoming})."
        "{place} sur {node} ({replaced}) serait remplacé par la copie de l’autre serveur \
         ({incoming})."
        "{place} auf {node} ({replaced}) würde durch die Kopie des anderen Servers ersetzt \
         ({incoming})."
        "{place} en {node} ({replaced}) se sustituiría por la copia del otro servidor \
         ({incoming}).";
    much_smaller()
        "That copy is much smaller, so it may be the wrong one."
        "Cette copie est bien plus petite : ce n’est peut-être pas la bonne."
        "Diese Kopie ist viel kleiner und daher vielleicht die falsche."
        "Esa copia es mucho más pequeña, así que puede no ser la correcta.";
    too_little_room(node, free)
        "The quarantined files may fill up the disk of {node}, which has {free} free."
        "Les fichiers en quarantaine risquent de remplir le disque de {node} : il reste {free}."
        "Die Dateien in Quarantäne könnten den Datenträger von {node} füllen; frei sind {free}."
        "Los archivos en cuarentena pueden llenar el disco de {node}: quedan {free} libres.";
    to_keep_them(node)
        "If the application needs the files of {node}, copy them to the primary first. Files that \
         still differ are quarantined."
        "Si l’application a besoin des fichiers de {node}, copiez-les d’abord sur le serveur \
         primaire. Ceux qui diffèrent encore sont mis en quarantaine."
        "Braucht die Anwendung die Dateien von {node}, kopieren Sie sie zuerst auf den primären \
         Server. Was dann noch abweicht, kommt in Quarantäne."
        "Si la aplicación necesita los archivos de {node}, cópielos antes al servidor primario. \
         Los que sigan difiriendo pasan a cuarentena.";
    discard(node)
        "Do not quarantine: permanently erase the files on {node} that differ"
        "Sans quarantaine : effacer définitivement les fichiers de {node} qui diffèrent"
        "Keine Quarantäne: abweichende Dateien von {node} endgültig löschen"
        "Sin cuarentena: borrar definitivamente los archivos de {node} que difieren";
    replace(node)
        "Replace the copy on {node}" "Remplacer la copie sur {node}"
        "Kopie auf {node} ersetzen" "Sustituir la copia de {node}";
}
