//! The words of the frame.

crate::words::words! {
    overview() "Overview" "Vue d’ensemble" "Übersicht" "Resumen";
    history() "History" "Historique" "Verlauf" "Historial";
    settings() "Settings" "Réglages" "Einstellungen" "Ajustes";
    servers() "Servers" "Serveurs" "Server" "Servidores";
    alarms() "Alarms" "Alertes" "Alarme" "Alarmas";
    people() "People" "Personnes" "Personen" "Personas";
    pages() "Pages" "Pages" "Seiten" "Páginas";
    skip() "To the content" "Aller au contenu" "Zum Inhalt" "Ir al contenido";
    language() "Language" "Langue" "Sprache" "Idioma";
    colours() "Colours" "Couleurs" "Farben" "Colores";
    as_the_system() "System colours" "Couleurs du système" "Systemfarben" "Colores del sistema";
    light() "Light" "Clair" "Hell" "Claro";
    dark() "Dark" "Sombre" "Dunkel" "Oscuro";
    live_from(node)
        "live from {node}" "en direct de {node}" "live von {node}" "en directo desde {node}";
    no_contact() "no contact" "contact perdu" "kein Kontakt" "sin contacto";
    lost(node)
        "This page has lost {node}" "Cette page a perdu le contact avec {node}"
        "Diese Seite erreicht {node} nicht mehr" "Esta página ha perdido el contacto con {node}";
    may_be_wrong()
        "The application may well be running. What you see below may be wrong; its age:"
        "L’application fonctionne peut-être. Ce qui suit peut être faux ; son âge :"
        "Die Anwendung kann durchaus laufen. Die Anzeige unten kann falsch sein; ihr Alter:"
        "Puede que la aplicación funcione. Lo que ve abajo puede ser falso; su antigüedad:";
    go_on_at(node) "Go on at {node}" "Continuer sur {node}" "Weiter auf {node}" "Seguir en {node}";
    tries_again(node)
        "This page goes on by itself when {node} answers again."
        "Cette page reprend d’elle-même dès que {node} répond."
        "Diese Seite macht von selbst weiter, sobald {node} wieder antwortet."
        "Esta página sigue por sí sola en cuanto {node} vuelva a responder.";
    session_ended()
        "You are no longer signed in, so what you see below is old."
        "Votre session a pris fin : ce qui suit n’est plus à jour."
        "Sie sind nicht mehr angemeldet, die Anzeige unten ist daher veraltet."
        "Su sesión ha terminado: lo que ve abajo ya no está al día.";
    sign_in_again() "Sign in again" "Se reconnecter" "Erneut anmelden" "Volver a entrar";
    unanswered()
        "The server did not answer. It may have done it all the same: look before you try again."
        "Le serveur n’a pas répondu. Il l’a peut-être fait : vérifiez avant de réessayer."
        "Der Server hat nicht geantwortet. Vielleicht hat er es getan: sehen Sie zuerst nach."
        "El servidor no ha respondido. Puede que lo haya hecho: compruébelo antes de repetir.";
    needs_script()
        "Allow JavaScript: without it this page does not stay current and its buttons do not work."
        "Autorisez JavaScript : sans lui, la page reste figée et ses boutons sont sans effet."
        "Erlauben Sie JavaScript: sonst veraltet die Seite, und ihre Schaltflächen wirken nicht."
        "Permita JavaScript: sin él, la página no se actualiza y sus botones no funcionan.";
    same_command()
        "The same on the command line:" "La même chose en ligne de commande :"
        "Dasselbe auf der Kommandozeile:" "Lo mismo en la línea de comandos:";
    not_found(name)
        "There is no “{name}” here" "« {name} » n’existe pas ici"
        "„{name}“ gibt es hier nicht" "Aquí no existe «{name}»";
    may_only_look()
        "Your account may only look." "Votre compte ne permet que de consulter."
        "Ihr Konto darf nur zusehen." "Su cuenta solo permite consultar.";
    been_away()
        "You have been away for a while. The picture stays live."
        "Vous n’avez rien fait depuis un moment. L’affichage reste à jour."
        "Sie waren eine Weile fort. Die Anzeige bleibt aktuell."
        "Ha estado ausente un rato. La vista sigue al día.";
    buttons_locked()
        "Buttons are locked" "Les boutons sont verrouillés"
        "Schaltflächen sind gesperrt" "Los botones están bloqueados";
    only_look() "Only look" "Consulter seulement" "Nur zusehen" "Solo consultar";
    password_of(name)
        "Password of {name}" "Mot de passe de {name}" "Passwort von {name}" "Contraseña de {name}";
    sign_out() "Sign out" "Se déconnecter" "Abmelden" "Salir";
    somebody_else()
        "I am somebody else" "Je suis quelqu’un d’autre"
        "Ich bin jemand anderes" "Soy otra persona";
    unlock() "Unlock" "Déverrouiller" "Entsperren" "Desbloquear";
}
