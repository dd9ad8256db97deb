//! The texts of the frame around every page.

crate::words::words! {
    overview() "Overview" "Vue d’ensemble" "Übersicht" "Resumen";
    history() "History" "Historique" "Verlauf" "Historial";
    settings() "Settings" "Réglages" "Einstellungen" "Ajustes";
    servers() "Servers" "Serveurs" "Server" "Servidores";
    alarms() "Alarms" "Alertes" "Alarme" "Alarmas";
    people() "Accounts" "Comptes" "Konten" "Cuentas";
    all_protected(count)
        "Your {count} applications are protected" "Vos {count} applications sont protégées"
        "Ihre {count} Anwendungen sind geschützt" "Sus {count} aplicaciones están protegidas";
    named(name, what) "{name}: {what}" "{name}\u{a0}: {what}" "{name}: {what}" "{name}: {what}";
    help() "Help" "Aide" "Hilfe" "Ayuda";
    graphs() "Graphs" "Graphiques" "Diagramme" "Gráficos";
    manual_in_english()
        "The manual is available only in English." "Le manuel n’est disponible qu’en anglais."
        "Das Handbuch gibt es nur auf Englisch." "El manual únicamente está disponible en inglés.";
    pages() "Pages" "Pages" "Seiten" "Páginas";
    skip() "Skip to content" "Aller au contenu" "Zum Inhalt springen" "Ir al contenido";
    language() "Language" "Langue" "Sprache" "Idioma";
    colours() "Theme" "Thème" "Design" "Tema";
    as_the_system() "System theme" "Thème du système" "Systemdesign" "Tema del sistema";
    light() "Light" "Clair" "Hell" "Claro";
    dark() "Dark" "Sombre" "Dunkel" "Oscuro";
    live_from(node)
        "live from {node}" "en direct de {node}" "live von {node}" "en directo desde {node}";
    no_contact() "disconnected" "déconnecté" "keine Verbindung" "sin conexión";
    lost(node)
        "Connection to {node} lost" "Connexion à {node} perdue"
        "Verbindung zu {node} unterbrochen" "Se ha perdido la conexión con {node}";
    may_be_wrong()
        "The application may still be running, but this page may be out of date. Time since the \
         last update:"
        "L’application fonctionne peut-être toujours, mais cette page n’est plus actualisée. \
         Dernière mise à jour il y a"
        "Die Anwendung läuft möglicherweise noch, aber diese Seite kann veraltet sein. Letzte \
         Aktualisierung vor"
        "Puede que la aplicación siga funcionando, pero esta página podría estar desactualizada. \
         Última actualización hace";
    go_on_at(node)
        "Open the console on {node}" "Ouvrir la console sur {node}"
        "Konsole auf {node} öffnen" "Abrir la consola en {node}";
    tries_again(node)
        "This page reconnects automatically when {node} responds again."
        "Cette page se reconnectera automatiquement dès que {node} répondra."
        "Diese Seite verbindet sich automatisch neu, sobald {node} wieder antwortet."
        "Esta página se reconectará automáticamente cuando {node} vuelva a responder.";
    session_ended()
        "Your session has ended, so this page is no longer updated."
        "Votre session a pris fin : cette page n’est plus actualisée."
        "Ihre Sitzung ist beendet; diese Seite wird nicht mehr aktualisiert."
        "Su sesión ha finalizado, por lo que esta página ya no se actualiza.";
    sign_in_again() "Sign in again" "Se reconnecter" "Erneut anmelden" "Volver a iniciar sesión";
    unanswered()
        "The server did not respond. The action may have been carried out anyway, so check before \
         you try again."
        "Le serveur n’a pas répondu. L’action a peut-être été effectuée malgré tout : vérifiez \
         avant de réessayer."
        "Der Server hat nicht geantwortet. Die Aktion wurde möglicherweise trotzdem ausgeführt. \
         Prüfen Sie das, bevor Sie es erneut versuchen."
        "El servidor no ha respondido. Es posible que la acción se haya realizado igualmente: \
         compruébelo antes de reintentar.";
    needs_script()
        "Enable JavaScript. Without it, this page is not updated and its buttons do not work."
        "Activez JavaScript. Sans cela, cette page n’est pas actualisée et ses boutons ne \
         fonctionnent pas."
        "Aktivieren Sie JavaScript. Sonst wird diese Seite nicht aktualisiert, und die \
         Schaltflächen funktionieren nicht."
        "Active JavaScript. De lo contrario, esta página no se actualiza y sus botones no \
         funcionan.";
    same_command()
        "Command-line equivalent:" "Équivalent en ligne de commande :"
        "Auf der Kommandozeile:" "Equivalente en la línea de comandos:";
    not_found(name)
        "“{name}” was not found" "« {name} » est introuvable"
        "„{name}“ wurde nicht gefunden" "No se ha encontrado «{name}»";
    may_only_look()
        "Your account is read-only." "Votre compte est en lecture seule."
        "Ihr Konto hat nur Leserechte." "Su cuenta únicamente tiene permiso de lectura.";
    been_away()
        "Your session was locked due to inactivity. The page is still being updated."
        "Votre session a été verrouillée pour inactivité. La page continue d’être actualisée."
        "Ihre Sitzung wurde wegen Inaktivität gesperrt. Die Seite wird weiter aktualisiert."
        "Su sesión se ha bloqueado por inactividad. La página se sigue actualizando.";
    buttons_locked() "Session locked" "Session verrouillée" "Sitzung gesperrt" "Sesión bloqueada";
    only_look()
        "Continue read-only" "Continuer en lecture seule"
        "Nur lesend fortfahren" "Continuar en modo de lectura";
    password_of(name)
        "Password for {name}" "Mot de passe de {name}" "Passwort für {name}" "Contraseña de {name}";
    sign_out() "Sign out" "Se déconnecter" "Abmelden" "Cerrar sesión";
    somebody_else() "Switch user" "Changer d’utilisateur" "Benutzer wechseln" "Cambiar de usuario";
    unlock() "Unlock" "Déverrouiller" "Entsperren" "Desbloquear";
}
