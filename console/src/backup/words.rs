//! The texts of restore points.

crate::words::words! {
    restore_points()
        "Restore points" "Points de restauration"
        "Wiederherstellungspunkte" "Puntos de restauración";
    title(name)
        "Restore points of {name}" "Points de restauration de {name}"
        "Wiederherstellungspunkte von {name}" "Puntos de restauración de {name}";
    explanation()
        "A mirror copies a deletion or an encryption to the other server at once. A restore point \
         keeps the data of one moment in another place."
        "Un miroir copie aussitôt une suppression ou un chiffrement sur l’autre serveur. Un point \
         de restauration conserve ailleurs les données d’un instant donné."
        "Ein Spiegel überträgt eine Löschung oder Verschlüsselung sofort auf den anderen Server. \
         Ein Wiederherstellungspunkt bewahrt die Daten eines Zeitpunkts an einem anderen Ort auf."
        "Un espejo copia de inmediato un borrado o un cifrado al otro servidor. Un punto de \
         restauración guarda en otro lugar los datos de un momento dado.";
    newest_is(age)
        "The newest restore point is {age} old." "Le dernier point de restauration date de {age}."
        "Der neueste Wiederherstellungspunkt ist {age} alt."
        "El último punto de restauración es de hace {age}.";
    none_yet()
        "There is no restore point yet." "Il n’y a pas encore de point de restauration."
        "Es gibt noch keinen Wiederherstellungspunkt." "Aún no hay ningún punto de restauración.";
    not_scheduled()
        "No restore points are scheduled." "Aucun point de restauration n’est planifié."
        "Es sind keine Wiederherstellungspunkte geplant."
        "No hay puntos de restauración programados.";
    is_overdue()
        "Three scheduled points have been missed." "Trois points planifiés ont été manqués."
        "Drei geplante Punkte sind ausgefallen." "Se han omitido tres puntos programados.";
    has_failed(why)
        "The last attempt has failed: {why}" "La dernière tentative a échoué : {why}"
        "Der letzte Versuch ist fehlgeschlagen: {why}" "El último intento ha fallado: {why}";
    cannot_resume(why)
        "A restore is unfinished. If it cannot be completed, run `havre prim --force` on the \
         server that was not being restored; its data may be outdated. The restore last failed on \
         {why}"
        "Une restauration est inachevée. Si elle ne peut pas aboutir, lancez `havre prim --force` \
         sur le serveur qui n’était pas restauré ; ses données peuvent être périmées. Le dernier \
         échec a eu lieu sur {why}"
        "Eine Wiederherstellung ist unvollendet. Lässt sie sich nicht abschließen, führen Sie \
         `havre prim --force` auf dem nicht wiederhergestellten Server aus; seine Daten können \
         veraltet sein. Zuletzt scheiterte sie auf {why}"
        "Hay una restauración sin terminar. Si no puede completarse, ejecute `havre prim --force` \
         en el servidor que no se estaba restaurando; sus datos pueden estar desactualizados. El \
         último fallo ocurrió en {why}";
    alarm_title(module)
        "{module}: restore points are not being made"
        "{module} : les points de restauration ne sont pas créés"
        "{module}: Wiederherstellungspunkte werden nicht erstellt"
        "{module}: no se están creando puntos de restauración";
    works_again(module)
        "{module}: restore points are being made again"
        "{module} : les points de restauration sont de nouveau créés"
        "{module}: Wiederherstellungspunkte werden wieder erstellt"
        "{module}: vuelven a crearse puntos de restauración";
    restore_failed(module)
        "The restore of {module} has failed." "La restauration de {module} a échoué."
        "Die Wiederherstellung von {module} ist fehlgeschlagen."
        "La restauración de {module} ha fallado.";
    is_running()
        "A backup or a restore is running." "Une sauvegarde ou une restauration est en cours."
        "Eine Sicherung oder Wiederherstellung läuft." "Hay una copia o una restauración en curso.";
    cancel() "Cancel it" "L’annuler" "Abbrechen" "Cancelarla";
    point_name()
        "Name of the point (optional)" "Nom du point (facultatif)"
        "Name des Punkts (optional)" "Nombre del punto (opcional)";
    make_now()
        "Make a restore point now" "Créer un point de restauration maintenant"
        "Jetzt einen Wiederherstellungspunkt erstellen" "Crear un punto de restauración ahora";
    timeline() "Timeline" "Chronologie" "Zeitleiste" "Cronología";
    columns()
        "Time|Name|Server|Size" "Heure|Nom|Serveur|Taille"
        "Zeit|Name|Server|Größe" "Hora|Nombre|Servidor|Tamaño";
    older(count)
        "Older points: {count}" "Points plus anciens : {count}"
        "Ältere Punkte: {count}" "Puntos anteriores: {count}";
    schedule() "Schedule" "Planification" "Zeitplan" "Programación";
    repository() "Repository" "Dépôt" "Repository" "Repositorio";
    no_schedule() "No schedule" "Aucune planification" "Kein Zeitplan" "Sin programación";
    every()
        "Interval, such as 15m or 1h" "Intervalle, par exemple 15m ou 1h"
        "Abstand, etwa 15m oder 1h" "Intervalo, por ejemplo 15m o 1h";
    keep()
        "Keep each point for this long, such as 30d" "Durée de conservation, par exemple 30d"
        "Aufbewahrungsdauer, etwa 30d" "Tiempo de conservación, por ejemplo 30d";
    skip(path)
        "Do not back up {path}" "Ne pas sauvegarder {path}"
        "{path} nicht sichern" "No copiar {path}";
    save_schedule()
        "Save the schedule" "Enregistrer la planification" "Zeitplan speichern"
        "Guardar la programación";
    can_delete()
        "The servers can delete in this repository, so ransomware on a server can too."
        "Les serveurs peuvent supprimer dans ce dépôt : un rançongiciel le peut donc aussi."
        "Die Server können in diesem Repository löschen, also kann es auch Ransomware."
        "Los servidores pueden borrar en este repositorio, así que un ransomware también puede.";
    test()
        "Test from every server" "Tester depuis chaque serveur"
        "Von jedem Server aus testen" "Probar desde cada servidor";
    reaches(node)
        "{node} can use the repository." "{node} peut utiliser le dépôt."
        "{node} kann das Repository verwenden." "{node} puede usar el repositorio.";
    show_sheet()
        "Show the recovery sheet" "Afficher la fiche de reprise"
        "Notfallblatt anzeigen" "Mostrar la hoja de recuperación";
    print_sheet()
        "The repository was added. Print this recovery sheet, and keep it away from the servers."
        "Le dépôt a été ajouté. Imprimez cette fiche de reprise et gardez-la loin des serveurs."
        "Das Repository wurde hinzugefügt. Drucken Sie dieses Notfallblatt aus, und bewahren Sie \
         es getrennt von den Servern auf."
        "Se añadió el repositorio. Imprima esta hoja de recuperación y guárdela lejos de los \
         servidores.";
    go_on() "Continue" "Continuer" "Weiter" "Continuar";
    add_repository()
        "Add a repository" "Ajouter un dépôt" "Repository hinzufügen" "Añadir un repositorio";
    name() "Name" "Nom" "Name" "Nombre";
    location()
        "Location, in restic’s notation" "Emplacement, dans la notation de restic"
        "Ort, in der Schreibweise von restic" "Ubicación, en la notación de restic";
    password()
        "Password (leave it empty to create a new repository)"
        "Mot de passe (laissez-le vide pour créer un nouveau dépôt)"
        "Passwort (leer lassen, um ein neues Repository anzulegen)"
        "Contraseña (déjela vacía para crear un repositorio nuevo)";
    variables()
        "Variables for restic, one NAME=VALUE on each line (optional)"
        "Variables pour restic, un NOM=VALEUR par ligne (facultatif)"
        "Variablen für restic, ein NAME=WERT je Zeile (optional)"
        "Variables para restic, un NOMBRE=VALOR por línea (opcional)";
    append_only()
        "The repository is append-only, and its server removes old points"
        "Le dépôt n’accepte que des ajouts, et son serveur supprime les anciens points"
        "Das Repository erlaubt nur Anfügen, und sein Server entfernt alte Punkte"
        "El repositorio no permite borrar, y su servidor elimina los puntos antiguos";
    point_title(name, id)
        "Restore point {id} of {name}" "Point de restauration {id} de {name}"
        "Wiederherstellungspunkt {id} von {name}" "Punto de restauración {id} de {name}";
    folder_above() "Parent folder" "Dossier parent" "Übergeordneter Ordner" "Carpeta superior";
    only_first(count)
        "Only the first {count} entries are shown."
        "Seules les {count} premières entrées sont affichées."
        "Nur die ersten {count} Einträge werden angezeigt."
        "Se muestran únicamente las primeras {count} entradas.";
    restore_files()
        "Restore into a folder" "Restaurer dans un dossier"
        "In einen Ordner wiederherstellen" "Restaurar en una carpeta";
    file_or_folder() "File or folder" "Fichier ou dossier" "Datei oder Ordner" "Archivo o carpeta";
    into(node)
        "New folder on {node}" "Nouveau dossier sur {node}"
        "Neuer Ordner auf {node}" "Carpeta nueva en {node}";
    restore_all()
        "Restore the whole application" "Restaurer toute l’application"
        "Die ganze Anwendung wiederherstellen" "Restaurar toda la aplicación";
    save_first()
        "First save the present data as a restore point"
        "Enregistrer d’abord les données actuelles comme point de restauration"
        "Zuerst die jetzigen Daten als Wiederherstellungspunkt sichern"
        "Guardar primero los datos actuales como punto de restauración";
    replaces()
        "I accept that the application stops, and that all later changes are undone."
        "J’accepte que l’application s’arrête et que toutes les modifications ultérieures soient \
         annulées."
        "Ich akzeptiere, dass die Anwendung stoppt und alle späteren Änderungen verworfen werden."
        "Acepto que la aplicación se detenga y que se deshagan todos los cambios posteriores.";
}
