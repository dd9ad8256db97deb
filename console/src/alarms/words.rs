//! The words of alarms.

crate::words::words! {
    // Messages
    healed(module)
        "{module}: protected again after a failure"
        "{module} : protection rétablie après une panne"
        "{module}: nach einem Ausfall wieder geschützt"
        "{module}: protección restablecida tras un fallo";
    test_title(node)
        "Test alarm from {node}" "Alerte de test de {node}"
        "Testalarm von {node}" "Alarma de prueba de {node}";
    test_text()
        "This is a test; there is nothing to do. Each server sends one."
        "Ceci est un test ; il n’y a rien à faire. Chaque serveur en envoie un."
        "Dies ist ein Test; es ist nichts zu tun. Jeder Server sendet einen."
        "Esto es una prueba; no hay que hacer nada. Cada servidor envía una.";
    seen_by(node, time)
        "Reported by {node}, {time}." "Signalé par {node}, {time}."
        "Gemeldet von {node}, {time}." "Notificado por {node}, {time}.";

    // The page
    introduction()
        "Havre sends a message when an application loses or regains its protection, and when a \
         failure has interrupted it."
        "Havre envoie un message quand une application perd ou retrouve sa protection, et quand \
         une panne l’a interrompue."
        "Havre sendet eine Nachricht, wenn eine Anwendung ihren Schutz verliert oder zurückerhält \
         und wenn ein Ausfall sie unterbrochen hat."
        "Havre envía un mensaje cuando una aplicación pierde o recupera su protección, y cuando \
         un fallo la ha interrumpido.";
    nobody_is_told()
        "Nobody is told when a server fails. Add a receiver."
        "Personne n’est prévenu si un serveur tombe en panne. Ajoutez un destinataire."
        "Niemand erfährt, wenn ein Server ausfällt. Fügen Sie einen Empfänger hinzu."
        "Nadie recibe aviso si falla un servidor. Añada un destinatario.";
    add_a_receiver()
        "Add a receiver" "Ajouter un destinataire" "Empfänger hinzufügen" "Añadir un destinatario";
    needs_admin()
        "Only an administrator may change receivers."
        "Seul un administrateur peut modifier les destinataires."
        "Nur ein Administrator darf Empfänger ändern."
        "Solo un administrador puede cambiar los destinatarios.";
    last_messages() "Last messages" "Derniers messages" "Letzte Nachrichten" "Últimos mensajes";
    none_yet()
        "None since Havre was started." "Aucun depuis le démarrage de Havre."
        "Keine seit dem Start von Havre." "Ninguno desde que se inició Havre.";
    metrics()
        "Let it read every server, with the name and password of an account that may only look."
        "Faites-lui lire chaque serveur, avec le nom et le mot de passe d’un compte de \
         consultation."
        "Lassen Sie jeden Server abfragen, mit Name und Passwort eines Kontos, das nur zusehen \
         darf."
        "Haga que lea cada servidor, con el nombre y la contraseña de una cuenta de solo consulta.";
    mail_to(to, server, security)
        "E-mail to {to} through {server} ({security})" "E-mail à {to} via {server} ({security})"
        "E-Mail an {to} über {server} ({security})" "Correo a {to} mediante {server} ({security})";
    webhook_to(url) "Webhook to {url}" "Webhook vers {url}" "Webhook an {url}" "Webhook a {url}";
    trap_to(server, oid)
        "SNMP trap to {server} ({oid})" "Trap SNMP vers {server} ({oid})"
        "SNMP-Trap an {server} ({oid})" "Trap SNMP a {server} ({oid})";
    send_a_test() "Send a test" "Envoyer un test" "Test senden" "Enviar una prueba";
    remove(name) "Remove {name}" "Supprimer {name}" "{name} entfernen" "Quitar {name}";
    removal_means()
        "It gets no more alarms, and its settings are deleted."
        "Il ne recevra plus d’alertes, et ses réglages seront effacés."
        "Er erhält keine Alarme mehr, und seine Einstellungen werden gelöscht."
        "No recibirá más alarmas y se borrarán sus ajustes.";

    // Forms
    mail() "E-mail" "E-mail" "E-Mail" "Correo electrónico";
    trap() "SNMP trap" "Trap SNMP" "SNMP-Trap" "Trap SNMP";
    to()
        "To (several with commas)" "À (séparés par des virgules)"
        "An (mehrere mit Kommas)" "Para (varios con comas)";
    from() "Sender" "Expéditeur" "Absender" "Remitente";
    mail_server()
        "Mail server (name or name:port)" "Serveur de messagerie (nom ou nom:port)"
        "Mailserver (Name oder Name:Port)" "Servidor de correo (nombre o nombre:puerto)";
    trap_server()
        "SNMP manager (name or name:port)" "Gestionnaire SNMP (nom ou nom:port)"
        "SNMP-Manager (Name oder Name:Port)" "Gestor SNMP (nombre o nombre:puerto)";
    encryption() "Encryption" "Chiffrement" "Verschlüsselung" "Cifrado";
    unencrypted() "None" "Aucun" "Keine" "Ninguno";
    user()
        "User (if the server needs one)" "Utilisateur (si le serveur l’exige)"
        "Benutzer (falls nötig)" "Usuario (si el servidor lo exige)";
    password()
        "Password (never shown again)" "Mot de passe (jamais réaffiché)"
        "Passwort (wird nie wieder angezeigt)" "Contraseña (no se vuelve a mostrar)";
    url()
        "Address, https://… (never shown again)"
        "Adresse, https://… (jamais réaffichée)"
        "Adresse, https://… (wird nie wieder angezeigt)"
        "Dirección, https://… (no se vuelve a mostrar)";
    community()
        "Community (empty: public)" "Communauté (vide : public)"
        "Community (leer: public)" "Comunidad (vacía: public)";
    authority()
        "Your own certificate authority (PEM; usually empty)"
        "Votre propre autorité de certification (PEM ; vide en général)"
        "Eigene Zertifizierungsstelle (PEM; meist leer)"
        "Su propia autoridad de certificación (PEM; normalmente vacío)";
    format() "Format" "Format" "Format" "Formato";
    name()
        "Name of this receiver" "Nom de ce destinataire"
        "Name dieses Empfängers" "Nombre de este destinatario";
    language()
        "Language of the messages" "Langue des messages"
        "Sprache der Nachrichten" "Idioma de los mensajes";
    replace()
        "Replace the receiver of this name" "Remplacer le destinataire de ce nom"
        "Den Empfänger dieses Namens ersetzen" "Sustituir el destinatario con este nombre";
    save() "Save" "Enregistrer" "Speichern" "Guardar";
    test_unsaved()
        "Test without saving" "Tester sans enregistrer"
        "Testen, ohne zu speichern" "Probar sin guardar";

    // Outcomes
    test_sent(node)
        "{node} has sent the test. Check that it has arrived."
        "{node} a envoyé le test. Vérifiez qu’il est arrivé."
        "{node} hat den Test gesendet. Prüfen Sie, ob er angekommen ist."
        "{node} ha enviado la prueba. Compruebe que ha llegado.";
    test_failed(node, why)
        "{node} could not send the test. {why}" "{node} n’a pas pu envoyer le test. {why}"
        "{node} konnte den Test nicht senden. {why}" "{node} no pudo enviar la prueba. {why}";
    sent(node, to)
        "{node} has sent it to “{to}”." "{node} l’a envoyé à « {to} »."
        "{node} hat sie an „{to}“ gesendet." "{node} lo ha enviado a «{to}».";
    sending(node, to)
        "{node} is about to send it to “{to}”." "{node} va l’envoyer à « {to} »."
        "{node} wird sie an „{to}“ senden." "{node} va a enviarlo a «{to}».";
    not_sent(node, to, why)
        "{node} could not send it to “{to}”. {why}" "{node} n’a pas pu l’envoyer à « {to} ». {why}"
        "{node} konnte sie nicht an „{to}“ senden. {why}" "{node} no pudo enviarlo a «{to}». {why}";
    sent_by_another(node, to, why)
        "Another server has told “{to}”, because {node} could not. {why}"
        "Un autre serveur a prévenu « {to} », car {node} n’a pas pu. {why}"
        "Ein anderer Server hat „{to}“ benachrichtigt, weil {node} es nicht konnte. {why}"
        "Otro servidor ha avisado a «{to}», porque {node} no pudo. {why}";
    tries_again(node, to, why)
        "{node} keeps trying to send it to “{to}”. {why}"
        "{node} réessaie de l’envoyer à « {to} ». {why}"
        "{node} versucht weiter, sie an „{to}“ zu senden. {why}"
        "{node} sigue intentando enviarlo a «{to}». {why}";

    // Failures
    bad_name()
        "Give the receiver a short name of letters, digits, - and _."
        "Donnez au destinataire un nom court fait de lettres, de chiffres, de - et de _."
        "Geben Sie dem Empfänger einen kurzen Namen aus Buchstaben, Ziffern, - und _."
        "Dé al destinatario un nombre corto con letras, cifras, - y _.";
    name_taken(name)
        "The receiver “{name}” exists. Choose another name, or replace it (--replace)."
        "Le destinataire « {name} » existe. Choisissez un autre nom, ou remplacez-le (--replace)."
        "Den Empfänger „{name}“ gibt es schon. Wählen Sie einen anderen Namen, oder ersetzen Sie \
         ihn (--replace)."
        "El destinatario «{name}» ya existe. Elija otro nombre o sustitúyalo (--replace).";
    no_such_name(name)
        "There is no receiver “{name}”; `havre alarm list` shows all."
        "Le destinataire « {name} » n’existe pas ; `havre alarm list` les affiche tous."
        "Es gibt keinen Empfänger „{name}“; `havre alarm list` zeigt alle."
        "No existe el destinatario «{name}»; `havre alarm list` los muestra todos.";
    too_many(count)
        "There can be {count} receivers at most. Remove one first."
        "Il peut y avoir {count} destinataires au plus. Supprimez-en un d’abord."
        "Höchstens {count} Empfänger sind möglich. Entfernen Sie zuerst einen."
        "Puede haber {count} destinatarios como máximo. Quite uno primero.";
    bad_host(given)
        "“{given}” is not a server. Write a name or an IP address, and :port if needed."
        "« {given} » n’est pas un serveur. Indiquez un nom ou une adresse IP, et :port au besoin."
        "„{given}“ ist kein Server. Geben Sie einen Namen oder eine IP-Adresse an, bei Bedarf mit \
         :Port."
        "«{given}» no es un servidor. Escriba un nombre o una dirección IP, y :puerto si hace \
         falta.";
    bad_address(given)
        "“{given}” is not an e-mail address such as anna@example.org."
        "« {given} » n’est pas une adresse e-mail comme anna@example.org."
        "„{given}“ ist keine E-Mail-Adresse wie anna@example.org."
        "«{given}» no es una dirección de correo como anna@example.org.";
    half_account()
        "Give both user and password, or neither."
        "Indiquez l’utilisateur et le mot de passe, ou aucun des deux."
        "Geben Sie Benutzer und Passwort an, oder keines von beiden."
        "Indique usuario y contraseña, o ninguno de los dos.";
    password_in_clear()
        "A password is sent only with encryption. Choose STARTTLS or TLS."
        "Un mot de passe n’est envoyé que chiffré. Choisissez STARTTLS ou TLS."
        "Ein Passwort wird nur verschlüsselt gesendet. Wählen Sie STARTTLS oder TLS."
        "Una contraseña solo se envía cifrada. Elija STARTTLS o TLS.";
    bad_url()
        "The address must look like https://server/path, without spaces."
        "L’adresse doit avoir la forme https://serveur/chemin, sans espaces."
        "Die Adresse muss die Form https://server/pfad haben, ohne Leerzeichen."
        "La dirección debe tener la forma https://servidor/ruta, sin espacios.";
    bad_oid(given)
        "“{given}” is not an OID. Write numbers with dots between them."
        "« {given} » n’est pas un OID. Écrivez des nombres séparés par des points."
        "„{given}“ ist keine OID. Schreiben Sie Zahlen mit Punkten dazwischen."
        "«{given}» no es un OID. Escriba números separados por puntos.";
    bad_authority()
        "The authority cannot be read. Give the whole text from -----BEGIN CERTIFICATE----- on."
        "L’autorité est illisible. Fournissez tout le texte à partir de -----BEGIN \
         CERTIFICATE-----."
        "Die Zertifizierungsstelle ist unlesbar. Geben Sie den ganzen Text ab -----BEGIN \
         CERTIFICATE----- an."
        "No se puede leer la autoridad. Indique todo el texto desde -----BEGIN CERTIFICATE-----.";
    not_stored(detail)
        "Nothing was changed: {detail}" "Rien n’a été modifié : {detail}"
        "Nichts wurde geändert: {detail}" "No se ha cambiado nada: {detail}";
    unreachable(detail)
        "The receiver cannot be reached: check its name, its port and the firewall. ({detail})"
        "Le destinataire est injoignable : vérifiez son nom, son port et le pare-feu. ({detail})"
        "Der Empfänger ist nicht erreichbar: prüfen Sie Name, Port und Firewall. ({detail})"
        "No se alcanza el destinatario: revise su nombre, su puerto y el cortafuegos. ({detail})";
    no_encryption(detail)
        "No trusted connection: check the port, and the name and authority of the certificate. \
         ({detail})"
        "Pas de connexion de confiance : vérifiez le port, ainsi que le nom et l’autorité du \
         certificat. ({detail})"
        "Keine vertrauenswürdige Verbindung: prüfen Sie den Port sowie Name und Aussteller des \
         Zertifikats. ({detail})"
        "No hay conexión de confianza: revise el puerto, y el nombre y la autoridad del \
         certificado. ({detail})";
    refused(detail)
        "The receiver has refused it: check addresses, account and encryption. ({detail})"
        "Le destinataire l’a refusé : vérifiez les adresses, le compte et le chiffrement. \
         ({detail})"
        "Der Empfänger hat abgelehnt: prüfen Sie Adressen, Konto und Verschlüsselung. ({detail})"
        "El destinatario lo ha rechazado: revise direcciones, cuenta y cifrado. ({detail})";
    late()
        "The receiver did not answer in time: check port, encryption and firewall."
        "Le destinataire n’a pas répondu à temps : vérifiez le port, le chiffrement et le pare-feu."
        "Der Empfänger hat nicht rechtzeitig geantwortet: prüfen Sie Port, Verschlüsselung und \
         Firewall."
        "El destinatario no respondió a tiempo: revise puerto, cifrado y cortafuegos.";
    not_asked(detail)
        "It does not answer, or has an earlier release of Havre. ({detail})"
        "Il ne répond pas, ou a une version antérieure de Havre. ({detail})"
        "Er antwortet nicht oder hat eine ältere Version von Havre. ({detail})"
        "No responde o tiene una versión anterior de Havre. ({detail})";
}
