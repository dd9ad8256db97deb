//! The words of the screen "People".

use havre_runtime::system::host::ROOT;

crate::words::words! {
    who_may() "Who may do what" "Qui peut faire quoi" "Wer was darf" "Quién puede hacer qué";
    may() "Role" "Rôle" "Rolle" "Rol";
    monitor_may()
        "may only look" "peut seulement consulter" "darf nur zusehen" "solo puede consultar";
    control_may()
        "may look, start, stop and move"
        "peut consulter, démarrer, arrêter et basculer"
        "darf zusehen, starten, stoppen und verschieben"
        "puede consultar, iniciar, detener y mover";
    admin_may()
        "may do everything, as {ROOT} on the servers may"
        "peut tout faire, comme {ROOT} sur les serveurs"
        "darf alles, wie {ROOT} auf den Servern"
        "puede hacerlo todo, como {ROOT} en los servidores";
    change() "Change" "Modifier" "Ändern" "Cambiar";
    add() "Add a person" "Ajouter une personne" "Person hinzufügen" "Añadir una persona";
    saved()
        "The change is saved." "La modification est enregistrée."
        "Die Änderung ist gespeichert." "El cambio está guardado.";
    account_of(name) "Account of {name}" "Compte de {name}" "Konto von {name}" "Cuenta de {name}";
    own_password()
        "Change my password" "Changer mon mot de passe"
        "Mein Passwort ändern" "Cambiar mi contraseña";
    present_password()
        "Current password" "Mot de passe actuel" "Bisheriges Passwort" "Contraseña actual";
    new_password(least)
        "New password ({least} characters or more)"
        "Nouveau mot de passe ({least} caractères ou plus)"
        "Neues Passwort (mindestens {least} Zeichen)"
        "Nueva contraseña ({least} caracteres o más)";
    again()
        "The same once more" "Le même, une seconde fois" "Dasselbe noch einmal" "La misma otra vez";
    differ()
        "The two passwords differ. Type them again."
        "Les deux mots de passe diffèrent. Saisissez-les à nouveau."
        "Die beiden Passwörter sind verschieden. Geben Sie sie erneut ein."
        "Las dos contraseñas no coinciden. Escríbalas de nuevo.";
    set_role() "Change the role" "Changer le rôle" "Rolle ändern" "Cambiar el rol";
    set_password()
        "Change the password" "Changer le mot de passe" "Passwort ändern" "Cambiar la contraseña";
    remove(name) "Remove {name}" "Supprimer {name}" "{name} entfernen" "Eliminar a {name}";
    signs_out(name)
        "This signs {name} out everywhere at once."
        "Cela déconnecte {name} partout, immédiatement."
        "Das meldet {name} sofort überall ab."
        "Esto cierra al instante todas las sesiones de {name}.";
    signs_out_others()
        "This signs you out everywhere else." "Cela met fin à toutes vos autres sessions."
        "Das meldet Sie überall sonst ab." "Esto cierra todas sus demás sesiones.";
    who_did() "Who did what" "Qui a fait quoi" "Wer was getan hat" "Quién hizo qué";
    when_and_where() "When and where" "Quand et où" "Wann und wo" "Cuándo y dónde";
    who() "Who" "Qui" "Wer" "Quién";
    what() "What" "Quoi" "Was" "Qué";
    outcome() "Result" "Résultat" "Ergebnis" "Resultado";
    save_as_file()
        "Save as a file" "Enregistrer dans un fichier"
        "Als Datei speichern" "Guardar en un archivo";
    part_missing(node)
        "{node} does not answer: what was done there is missing."
        "{node} ne répond pas : ce qui y a été fait manque."
        "{node} antwortet nicht: was dort getan wurde, fehlt."
        "{node} no responde: falta lo que se hizo allí.";
}
