//! The texts about the virtual disks of a new mirror on Windows.

crate::words::words! {
    about_disks()
        "The chosen folders move onto replicated virtual disks, and replace those of the other \
         server. The application is stopped while the files are copied. Both servers keep their \
         previous files in FOLDER.havre\\before-1."
        "Les dossiers choisis passent sur des disques virtuels répliqués et remplacent ceux de \
         l’autre serveur. L’application est arrêtée pendant la copie. Les deux serveurs conservent \
         leurs anciens fichiers dans DOSSIER.havre\\before-1."
        "Die gewählten Ordner ziehen auf replizierte virtuelle Platten um und ersetzen die des \
         anderen Servers. Während des Kopierens steht die Anwendung still. Beide Server behalten \
         ihre bisherigen Dateien in ORDNER.havre\\before-1."
        "Las carpetas elegidas pasan a discos virtuales replicados y sustituyen a las del otro \
         servidor. La aplicación se detiene durante la copia. Ambos servidores conservan sus \
         archivos anteriores en CARPETA.havre\\before-1.";
    size(folder)
        "Disk size for {folder}" "Taille du disque pour {folder}" "Plattengröße für {folder}"
        "Tamaño del disco para {folder}";
    size_form()
        "A whole number with its unit, such as 512M, 200G or 2T."
        "Un nombre entier avec son unité, par exemple 512M, 200G ou 2T."
        "Eine ganze Zahl mit Einheit, etwa 512M, 200G oder 2T."
        "Un número entero con su unidad, como 512M, 200G o 2T.";
    size_help()
        "A disk takes up only the space of what is written to it. It can grow later, but it cannot \
         shrink."
        "Un disque n’occupe que la place de ce qui y est écrit. Il peut être agrandi plus tard, \
         mais pas réduit."
        "Eine Platte belegt nur den Platz der geschriebenen Daten. Sie lässt sich später \
         vergrößern, aber nicht verkleinern."
        "Un disco ocupa únicamente el espacio de lo que se escribe en él. Puede ampliarse más \
         tarde, pero no reducirse.";
    one_size_each(folders)
        "Give one size for all folders, or one for each: {folders}."
        "Indiquez une taille pour tous les dossiers, ou une pour chacun : {folders}."
        "Geben Sie eine Größe für alle Ordner an oder eine für jeden: {folders}."
        "Indique un tamaño para todas las carpetas o uno para cada una: {folders}.";
    too_small(folder, size)
        "The disk for {folder} needs at least {size}."
        "Le disque pour {folder} nécessite au moins {size}."
        "Die Platte für {folder} braucht mindestens {size}."
        "El disco para {folder} necesita al menos {size}.";
    drive_too_full(node, size, folder)
        "{node} needs {size} more free space for a second copy on the drive of {folder}."
        "Il manque {size} sur {node} pour une seconde copie sur le lecteur de {folder}."
        "Auf {node} fehlen {size} für eine zweite Kopie auf dem Laufwerk von {folder}."
        "A {node} le faltan {size} para una segunda copia en la unidad de {folder}.";

    moving(name, node)
        "The files of {name} are moving onto virtual disks on {node}"
        "Les fichiers de {name} passent sur des disques virtuels sur {node}"
        "Die Dateien von {name} ziehen auf {node} auf virtuelle Platten um"
        "Los archivos de {name} están pasando a discos virtuales en {node}";
    starts_afterwards()
        "Havre copies and compares the files, and then starts the application."
        "Havre copie et compare les fichiers, puis démarre l’application."
        "Havre kopiert und vergleicht die Dateien und startet dann die Anwendung."
        "Havre copia y compara los archivos, y después inicia la aplicación.";
    unfinished(name, node)
        "The set-up of {name} on {node} is not finished"
        "La configuration de {name} sur {node} n’est pas terminée"
        "Die Einrichtung von {name} auf {node} ist nicht abgeschlossen"
        "La configuración de {name} en {node} no ha terminado";
    failed(node, error)
        "This step failed on {node}: {error}" "Cette étape a échoué sur {node} : {error}"
        "Dieser Schritt ist auf {node} fehlgeschlagen: {error}"
        "Este paso ha fallado en {node}: {error}";
    interrupted(node)
        "This step was interrupted, because Havre was restarted on {node}."
        "Cette étape a été interrompue, car Havre a redémarré sur {node}."
        "Dieser Schritt wurde unterbrochen, weil Havre auf {node} neu gestartet wurde."
        "Este paso se ha interrumpido porque Havre se reinició en {node}.";
    unchanged()
        "Your folders are unchanged." "Vos dossiers n’ont pas été modifiés."
        "Ihre Ordner sind unverändert." "Sus carpetas no han cambiado.";
    restarted(services)
        "These services are running again, without protection: {services}."
        "Ces services fonctionnent de nouveau, sans protection : {services}."
        "Diese Dienste laufen wieder, ohne Schutz: {services}."
        "Estos servicios vuelven a funcionar, sin protección: {services}.";
    stays_stopped()
        "No file is lost, but the application stays stopped until you try again. Do not start it \
         yourself, because some of its folders may have moved."
        "Aucun fichier n’est perdu, mais l’application reste arrêtée jusqu’à un nouvel essai. Ne \
         la démarrez pas vous-même : certains de ses dossiers ont pu être déplacés."
        "Keine Datei ist verloren, aber die Anwendung bleibt bis zum nächsten Versuch gestoppt. \
         Starten Sie sie nicht selbst, denn einige ihrer Ordner können schon umgezogen sein."
        "No se ha perdido ningún archivo, pero la aplicación sigue detenida hasta que vuelva a \
         intentarlo. No la inicie usted: puede que algunas carpetas ya se hayan movido.";
}
