//! The texts of the Accounts page.

use havre_runtime::system::host::ROOT;

crate::words::words! {
    who_may() "Accounts and roles" "Comptes et rôles" "Konten und Rollen" "Cuentas y roles";
    may() "Role" "Rôle" "Rolle" "Rol";
    monitor_may() "read-only access" "accès en lecture seule" "nur Lesezugriff" "acceso de lectura";
    control_may()
        "can view, start, stop and switch over"
        "peut consulter, démarrer, arrêter et basculer"
        "darf ansehen, starten, stoppen und umschalten"
        "puede consultar, iniciar, detener y conmutar";
    admin_may()
        "full access, equivalent to {ROOT} on the servers"
        "accès complet, équivalent à {ROOT} sur les serveurs"
        "Vollzugriff, wie {ROOT} auf den Servern"
        "acceso total, equivalente a {ROOT} en los servidores";
    change() "Edit" "Modifier" "Bearbeiten" "Editar";
    add() "Add an account" "Ajouter un compte" "Konto hinzufügen" "Añadir una cuenta";
    saved()
        "The change has been saved." "La modification a été enregistrée."
        "Die Änderung wurde gespeichert." "Se ha guardado el cambio.";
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
        "Repeat the password" "Confirmez le mot de passe"
        "Passwort wiederholen" "Repita la contraseña";
    differ()
        "The passwords do not match. Type them again."
        "Les mots de passe ne correspondent pas. Saisissez-les à nouveau."
        "Die Passwörter stimmen nicht überein. Geben Sie sie erneut ein."
        "Las contraseñas no coinciden. Escríbalas de nuevo.";
    set_role() "Change the role" "Changer le rôle" "Rolle ändern" "Cambiar el rol";
    set_password()
        "Change the password" "Changer le mot de passe" "Passwort ändern" "Cambiar la contraseña";
    remove(name) "Remove {name}" "Supprimer {name}" "{name} entfernen" "Eliminar a {name}";
    signs_out(name)
        "This immediately ends all sessions of {name}."
        "Toutes les sessions de {name} seront fermées immédiatement."
        "Alle Sitzungen von {name} werden sofort beendet."
        "Se cerrarán de inmediato todas las sesiones de {name}.";
    signs_out_others()
        "This ends all your other sessions." "Toutes vos autres sessions seront fermées."
        "Alle Ihre anderen Sitzungen werden beendet." "Se cerrarán todas sus demás sesiones.";
    who_did() "Audit log" "Journal d’audit" "Audit-Protokoll" "Registro de auditoría";
    when_and_where() "Time and server" "Date et serveur" "Zeit und Server" "Fecha y servidor";
    who() "User" "Utilisateur" "Benutzer" "Usuario";
    what() "Action" "Action" "Aktion" "Acción";
    outcome() "Result" "Résultat" "Ergebnis" "Resultado";
    save_as_file() "Download" "Télécharger" "Herunterladen" "Descargar";
    part_missing(node)
        "{node} is not responding, so its entries are missing."
        "{node} est injoignable : ses entrées manquent."
        "{node} antwortet nicht, daher fehlen seine Einträge."
        "{node} no responde, por lo que faltan sus entradas.";
}
