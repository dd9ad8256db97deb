//! The texts of alarms and of the Alarms page.

crate::words::words! {
    // Messages
    healed(module)
        "{module}: protected again after a failure"
        "{module} : protection rétablie après une panne"
        "{module}: nach einem Ausfall wieder geschützt"
        "{module}: protección restablecida tras un fallo";
    flushes_off(module)
        "{module}: write-cache flushing was turned off for a replicated disk"
        "{module} : le vidage du cache d’écriture était désactivé sur un disque répliqué"
        "{module}: Das Leeren des Schreibcaches war für eine replizierte Festplatte deaktiviert"
        "{module}: el vaciado de la caché de escritura estaba desactivado en un disco replicado";
    flushes_on()
        "A failover could have lost confirmed writes. Havre has turned flushing on again. Leave \
         the disk’s policies in Device Manager unchanged."
        "Un basculement aurait pu perdre des écritures confirmées. Havre a réactivé le vidage. Ne \
         modifiez pas les stratégies du disque dans le Gestionnaire de périphériques."
        "Bei einem Failover hätten bestätigte Schreibvorgänge verloren gehen können. Havre hat das \
         Leeren wieder aktiviert. Ändern Sie die Richtlinien der Festplatte im Geräte-Manager \
         nicht."
        "Una conmutación por error podría haber perdido escrituras confirmadas. Havre ha vuelto a \
         activar el vaciado. No cambie las directivas del disco en el Administrador de \
         dispositivos.";
    test_title(node)
        "Test alarm from {node}" "Alerte de test de {node}"
        "Testalarm von {node}" "Alarma de prueba de {node}";
    test_text()
        "This is a test. No action is needed. Each server sends its own test message."
        "Ceci est un test. Aucune action n’est requise. Chaque serveur envoie son propre message \
         de test."
        "Dies ist ein Test. Sie müssen nichts tun. Jeder Server sendet eine eigene Testnachricht."
        "Esto es una prueba. No es necesario hacer nada. Cada servidor envía su propio mensaje de \
         prueba.";
    seen_by(node, time)
        "Reported by {node}, {time}." "Signalé par {node}, {time}."
        "Gemeldet von {node}, {time}." "Notificado por {node}, {time}.";

    // The page
    introduction()
        "Havre sends an alarm when an application loses or regains its protection, and when a \
         failure has interrupted it."
        "Havre envoie une alerte quand une application perd ou retrouve sa protection, et quand \
         une panne l’a interrompue."
        "Havre sendet einen Alarm, wenn eine Anwendung ihren Schutz verliert oder wiedererlangt \
         und wenn ein Ausfall sie unterbrochen hat."
        "Havre envía una alarma cuando una aplicación pierde o recupera su protección, y cuando \
         un fallo la ha interrumpido.";
    no_receivers()
        "No one will be notified if a server fails. Add a receiver."
        "Personne ne sera prévenu en cas de panne d’un serveur. Ajoutez un destinataire."
        "Bei einem Serverausfall wird niemand benachrichtigt. Fügen Sie einen Empfänger hinzu."
        "No se avisará a nadie si falla un servidor. Añada un destinatario.";
    add_a_receiver()
        "Add a receiver" "Ajouter un destinataire" "Empfänger hinzufügen" "Añadir un destinatario";
    needs_admin()
        "Only an administrator can change receivers."
        "Seul un administrateur peut modifier les destinataires."
        "Nur ein Administrator darf Empfänger ändern."
        "Para cambiar los destinatarios hay que ser administrador.";
    last_messages() "Recent alarms" "Dernières alertes" "Letzte Alarme" "Últimas alarmas";
    none_yet()
        "No alarms since Havre was started." "Aucune alerte depuis le démarrage de Havre."
        "Keine Alarme seit dem Start von Havre." "Ninguna alarma desde que se inició Havre.";
    metrics()
        "Configure Prometheus to scrape every server, using an account with the monitor role."
        "Configurez Prometheus pour qu’il interroge chaque serveur, avec un compte ayant le rôle \
         monitor."
        "Lassen Sie Prometheus jeden Server abfragen, und zwar über ein Konto mit der Rolle \
         monitor."
        "Configure Prometheus para que consulte cada servidor con una cuenta que tenga el rol \
         monitor.";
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
        "This receiver will get no more alarms, and its settings will be deleted."
        "Ce destinataire ne recevra plus d’alertes et ses réglages seront supprimés."
        "Dieser Empfänger erhält keine Alarme mehr, und seine Einstellungen werden gelöscht."
        "Este destinatario dejará de recibir alarmas y se borrarán sus ajustes.";

    edit() "Edit" "Modifier" "Bearbeiten" "Editar";
    edit_receiver(name)
        "Edit the receiver {name}" "Modifier le destinataire {name}"
        "Empfänger {name} bearbeiten" "Editar el destinatario {name}";
    secrets_kept()
        "Leave a password or a secret URL empty to keep it. If you change the server, the account \
         or the CA certificate, you must enter it again."
        "Laissez un mot de passe ou une URL secrète vide pour les conserver. Si vous changez de \
         serveur, de compte ou de certificat d’AC, vous devez les saisir à nouveau."
        "Lassen Sie ein Passwort oder eine geheime URL leer, um sie beizubehalten. Wenn Sie \
         Server, Konto oder CA-Zertifikat ändern, müssen Sie sie erneut eingeben."
        "Deje en blanco una contraseña o una URL secreta para conservarla. Si cambia el servidor, \
         la cuenta o el certificado de CA, deberá escribirla de nuevo.";
    cluster_name() "Cluster name" "Nom du cluster" "Clustername" "Nombre del clúster";
    cluster_name_help(name)
        "Every alarm begins with [{name}], so that you can tell your sites apart."
        "Chaque alerte commence par [{name}], ce qui permet de distinguer vos sites."
        "Jeder Alarm beginnt mit [{name}], damit Sie Ihre Standorte unterscheiden können."
        "Cada alarma empieza por [{name}], para que pueda distinguir sus sedes.";
    heartbeat_to(url, seconds)
        "Heartbeat to {url} every {seconds} s" "Heartbeat vers {url} toutes les {seconds} s"
        "Heartbeat an {url} alle {seconds} s" "Heartbeat a {url} cada {seconds} s";
    engine_id(node)
        "Engine ID of {node}:" "Engine ID de {node} :" "Engine-ID von {node}:"
        "Engine ID de {node}:";
    download_mib()
        "Download the MIB for your SNMP manager" "Télécharger la MIB pour votre gestionnaire SNMP"
        "MIB für Ihren SNMP-Manager herunterladen" "Descargar la MIB para su gestor SNMP";

    // Forms
    heartbeat()
        "Outside heartbeat" "Heartbeat externe" "Externer Heartbeat" "Heartbeat externo";
    heartbeat_help()
        "If the whole site fails, no server can send an alarm. Each server therefore calls the \
         URL of a service such as healthchecks.io or Uptime Kuma, which notifies you when the \
         calls stop."
        "Si tout le site tombe en panne, aucun serveur ne peut envoyer d’alerte. Chaque serveur \
         appelle donc l’URL d’un service comme healthchecks.io ou Uptime Kuma, qui vous prévient \
         quand les appels cessent."
        "Fällt der ganze Standort aus, kann kein Server einen Alarm senden. Daher ruft jeder \
         Server die URL eines Dienstes wie healthchecks.io oder Uptime Kuma auf, der Sie \
         benachrichtigt, wenn die Aufrufe ausbleiben."
        "Si falla toda la sede, ningún servidor puede enviar una alarma. Por eso cada servidor \
         llama a la URL de un servicio como healthchecks.io o Uptime Kuma, que le avisa cuando \
         cesan las llamadas.";
    interval()
        "Interval in seconds" "Intervalle en secondes" "Intervall in Sekunden"
        "Intervalo en segundos";
    microsoft_help()
        "Register an application in Microsoft Entra, grant it the permission SMTP.SendAsApp, and \
         give it access to the sender’s mailbox."
        "Inscrivez une application dans Microsoft Entra, accordez-lui l’autorisation \
         SMTP.SendAsApp et donnez-lui accès à la boîte aux lettres de l’expéditeur."
        "Registrieren Sie eine Anwendung in Microsoft Entra, erteilen Sie ihr die Berechtigung \
         SMTP.SendAsApp und geben Sie ihr Zugriff auf das Postfach des Absenders."
        "Registre una aplicación en Microsoft Entra, concédale el permiso SMTP.SendAsApp y dele \
         acceso al buzón del remitente.";
    tenant()
        "Directory (tenant) ID" "ID de l’annuaire (locataire)" "Verzeichnis-ID (Mandant)"
        "Id. de directorio (inquilino)";
    client_id()
        "Application (client) ID" "ID d’application (client)" "Anwendungs-ID (Client)"
        "Id. de aplicación (cliente)";
    client_secret()
        "Client secret (never shown again)" "Secret client (jamais réaffiché)"
        "Geheimer Clientschlüssel (wird nie wieder angezeigt)"
        "Secreto de cliente (no se vuelve a mostrar)";
    advanced()
        "Advanced settings" "Paramètres avancés" "Erweiterte Einstellungen" "Ajustes avanzados";
    mailbox()
        "Mailbox (default: the sender)" "Boîte aux lettres (par défaut : l’expéditeur)"
        "Postfach (Standard: der Absender)" "Buzón (por defecto: el remitente)";
    login_url()
        "URL of the sign-in service" "URL du service de connexion" "URL des Anmeldedienstes"
        "URL del servicio de inicio de sesión";
    snmp_user() "User name" "Nom d’utilisateur" "Benutzername" "Nombre de usuario";
    authentication() "Authentication" "Authentification" "Authentifizierung" "Autenticación";
    auth_password()
        "Authentication password" "Mot de passe d’authentification" "Authentifizierungspasswort"
        "Contraseña de autenticación";
    privacy_password()
        "Encryption (privacy) password" "Mot de passe de chiffrement (privacy)"
        "Verschlüsselungspasswort (Privacy)" "Contraseña de cifrado (privacy)";
    mail() "E-mail" "E-mail" "E-Mail" "Correo electrónico";
    trap() "SNMP trap" "Trap SNMP" "SNMP-Trap" "Trap SNMP";
    to()
        "To (comma-separated)" "À (adresses séparées par des virgules)"
        "An (durch Kommas getrennt)" "Para (separados por comas)";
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
        "User name (if required)" "Nom d’utilisateur (si nécessaire)"
        "Benutzername (falls nötig)" "Nombre de usuario (si es necesario)";
    password()
        "Password (never shown again)" "Mot de passe (jamais réaffiché)"
        "Passwort (wird nie wieder angezeigt)" "Contraseña (no se vuelve a mostrar)";
    url()
        "URL, https://… (never shown again)" "URL, https://… (jamais réaffichée)"
        "URL, https://… (wird nie wieder angezeigt)" "URL, https://… (no se vuelve a mostrar)";
    community()
        "Community (default: public)" "Communauté (par défaut : public)"
        "Community (Standard: public)" "Comunidad (por defecto: public)";
    authority()
        "Custom CA certificate (PEM, optional)" "Certificat d’AC personnalisé (PEM, facultatif)"
        "Eigenes CA-Zertifikat (PEM, optional)" "Certificado de CA propio (PEM, opcional)";
    format() "Format" "Format" "Format" "Formato";
    name() "Receiver name" "Nom du destinataire" "Name des Empfängers" "Nombre del destinatario";
    language()
        "Message language" "Langue des messages" "Sprache der Nachrichten" "Idioma de los mensajes";
    replace()
        "Replace an existing receiver with this name"
        "Remplacer le destinataire existant portant ce nom"
        "Vorhandenen Empfänger mit diesem Namen ersetzen"
        "Sustituir el destinatario existente con este nombre";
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
        "Sent to “{to}” by {node}." "Envoyée à « {to} » par {node}."
        "Von {node} an „{to}“ gesendet." "Enviada a «{to}» por {node}.";
    sent_to_some(node, to, why)
        "{node} has reached only some recipients of “{to}”. {why}"
        "{node} n’a joint qu’une partie des destinataires de « {to} ». {why}"
        "{node} hat nur einen Teil der Empfänger von „{to}“ erreicht. {why}"
        "{node} ha llegado únicamente a algunos destinatarios de «{to}». {why}";
    keeps_changing(title)
        "{title} (the state keeps changing)" "{title} (l’état change sans cesse)"
        "{title} (der Zustand wechselt ständig)" "{title} (el estado cambia continuamente)";
    held_back(minutes)
        "There have been many alarms about this application, so further alarms are held back for \
         {minutes} minutes. The console shows the current state."
        "Cette application a déclenché de nombreuses alarmes : les suivantes sont retenues pendant \
         {minutes} minutes. La console affiche l’état actuel."
        "Zu dieser Anwendung gab es viele Alarme, daher werden weitere Alarme {minutes} Minuten \
         lang zurückgehalten. Die Konsole zeigt den aktuellen Zustand."
        "Ha habido muchas alarmas sobre esta aplicación, por lo que las siguientes se retienen \
         durante {minutes} minutos. La consola muestra el estado actual.";
    sending(node, to)
        "{node} is sending the alarm to “{to}”." "{node} envoie l’alerte à « {to} »."
        "{node} sendet den Alarm an „{to}“." "{node} está enviando la alarma a «{to}».";
    not_sent(node, to, why)
        "{node} could not send the alarm to “{to}”. {why}"
        "{node} n’a pas pu envoyer l’alerte à « {to} ». {why}"
        "{node} konnte den Alarm nicht an „{to}“ senden. {why}"
        "{node} no ha podido enviar la alarma a «{to}». {why}";
    sent_by_another(node, to, why)
        "Another server notified “{to}”, because {node} could not. {why}"
        "Un autre serveur a prévenu « {to} », car {node} n’y est pas parvenu. {why}"
        "Ein anderer Server hat „{to}“ benachrichtigt, weil {node} es nicht konnte. {why}"
        "Otro servidor ha avisado a «{to}», porque {node} no pudo. {why}";
    tries_again(node, to, why)
        "{node} keeps trying to send the alarm to “{to}”. {why}"
        "{node} tente toujours d’envoyer l’alerte à « {to} ». {why}"
        "{node} versucht weiterhin, den Alarm an „{to}“ zu senden. {why}"
        "{node} sigue intentando enviar la alarma a «{to}». {why}";

    // Failures
    bad_cluster_name(most)
        "The cluster name must be one line of at most {most} characters, without “|”."
        "Le nom du cluster doit tenir sur une ligne de {most} caractères au plus, sans « | »."
        "Der Clustername muss eine Zeile mit höchstens {most} Zeichen sein, ohne „|“."
        "El nombre del clúster debe ser una línea de {most} caracteres como máximo, sin «|».";
    secret_needed()
        "The server, the account or the CA certificate has changed, so the stored secret is not \
         kept. Enter the password, community or URL again."
        "Le serveur, le compte ou le certificat d’AC a changé : le secret enregistré n’est pas \
         conservé. Saisissez à nouveau le mot de passe, la communauté ou l’URL."
        "Server, Konto oder CA-Zertifikat wurden geändert, daher wird das gespeicherte Geheimnis \
         nicht übernommen. Geben Sie Passwort, Community oder URL erneut ein."
        "Ha cambiado el servidor, la cuenta o el certificado de CA, por lo que no se conserva el \
         secreto guardado. Escriba de nuevo la contraseña, la comunidad o la URL.";
    changed_meanwhile()
        "Nothing was saved, because another user has changed or removed this receiver. Reload the \
         page."
        "Rien n’a été enregistré, car un autre utilisateur a modifié ou supprimé ce destinataire. \
         Rechargez la page."
        "Nichts wurde gespeichert, weil ein anderer Benutzer diesen Empfänger geändert oder \
         entfernt hat. Laden Sie die Seite neu."
        "No se ha guardado nada porque otro usuario ha cambiado o quitado este destinatario. \
         Recargue la página.";
    bad_interval(least, most)
        "The interval must be between {least} and {most} seconds."
        "L’intervalle doit être compris entre {least} et {most} secondes."
        "Das Intervall muss zwischen {least} und {most} Sekunden liegen."
        "El intervalo debe estar entre {least} y {most} segundos.";
    bad_application()
        "Enter the tenant ID, the client ID and the client secret, as Microsoft Entra shows them."
        "Saisissez l’ID du locataire, l’ID client et le secret client, tels que Microsoft Entra \
         les affiche."
        "Geben Sie Mandanten-ID, Client-ID und geheimen Clientschlüssel so ein, wie Microsoft \
         Entra sie anzeigt."
        "Escriba el id. de inquilino, el id. de cliente y el secreto de cliente tal como los \
         muestra Microsoft Entra.";
    bad_snmp_user()
        "SNMPv3 requires a user name of 1 to 32 bytes, and two passwords of at least 8 characters."
        "SNMPv3 exige un nom d’utilisateur de 1 à 32 octets et deux mots de passe d’au moins 8 \
         caractères."
        "SNMPv3 erfordert einen Benutzernamen mit 1 bis 32 Bytes und zwei Passwörter mit \
         mindestens 8 Zeichen."
        "SNMPv3 requiere un nombre de usuario de 1 a 32 bytes y dos contraseñas de al menos 8 \
         caracteres.";
    bad_name()
        "Give the receiver a short name of letters, digits, - and _."
        "Donnez au destinataire un nom court fait de lettres, de chiffres, de - et de _."
        "Geben Sie dem Empfänger einen kurzen Namen aus Buchstaben, Ziffern, - und _."
        "Dé al destinatario un nombre corto con letras, cifras, - y _.";
    name_taken(name)
        "The receiver “{name}” already exists. Choose another name, or replace it (--replace)."
        "Le destinataire « {name} » existe déjà. Choisissez un autre nom, ou remplacez-le \
         (--replace)."
        "Den Empfänger „{name}“ gibt es schon. Wählen Sie einen anderen Namen, oder ersetzen Sie \
         ihn (--replace)."
        "El destinatario «{name}» ya existe. Elija otro nombre o sustitúyalo (--replace).";
    no_such_name(name)
        "There is no receiver “{name}”. `havre alarm list` shows all receivers."
        "Le destinataire « {name} » n’existe pas ; `havre alarm list` les affiche tous."
        "Es gibt keinen Empfänger „{name}“. `havre alarm list` zeigt alle Empfänger."
        "No existe el destinatario «{name}»; `havre alarm list` los muestra todos.";
    too_many(count)
        "You can have at most {count} receivers. Remove one first."
        "Le nombre de destinataires est limité à {count}. Supprimez-en d’abord un."
        "Höchstens {count} Empfänger sind möglich. Entfernen Sie zuerst einen."
        "Puede haber {count} destinatarios como máximo. Quite uno primero.";
    bad_host(given)
        "“{given}” is not a valid server. Enter a host name or an IP address, followed by :port \
         if needed."
        "« {given} » n’est pas un serveur valide. Saisissez un nom d’hôte ou une adresse IP, \
         suivi de :port si nécessaire."
        "„{given}“ ist kein gültiger Server. Geben Sie einen Hostnamen oder eine IP-Adresse an, \
         bei Bedarf mit :Port."
        "«{given}» no es un servidor válido. Escriba un nombre de host o una dirección IP, \
         seguido de :puerto si es necesario.";
    bad_address(given)
        "“{given}” is not an e-mail address such as anna@example.org."
        "« {given} » n’est pas une adresse e-mail comme anna@example.org."
        "„{given}“ ist keine E-Mail-Adresse wie anna@example.org."
        "«{given}» no es una dirección de correo como anna@example.org.";
    half_account()
        "Enter both a user name and a password, or neither."
        "Saisissez à la fois un nom d’utilisateur et un mot de passe, ou aucun des deux."
        "Geben Sie Benutzername und Passwort an oder lassen Sie beides leer."
        "Indique el nombre de usuario y la contraseña, o ninguno de los dos.";
    password_in_clear()
        "A password requires encryption. Choose STARTTLS or TLS."
        "Un mot de passe nécessite le chiffrement. Choisissez STARTTLS ou TLS."
        "Ein Passwort erfordert Verschlüsselung. Wählen Sie STARTTLS oder TLS."
        "Para usar una contraseña se requiere cifrado. Elija STARTTLS o TLS.";
    bad_url()
        "The URL must have the form https://server/path, without spaces."
        "L’URL doit être de la forme https://serveur/chemin, sans espaces."
        "Die URL muss die Form https://server/pfad haben, ohne Leerzeichen."
        "La URL debe tener la forma https://servidor/ruta, sin espacios.";
    bad_oid(given)
        "“{given}” is not an OID. Enter numbers separated by dots."
        "« {given} » n’est pas un OID. Saisissez des nombres séparés par des points."
        "„{given}“ ist keine OID. Geben Sie durch Punkte getrennte Zahlen ein."
        "«{given}» no es un OID. Escriba números separados por puntos.";
    bad_authority()
        "The CA certificate cannot be read. Provide the whole text, starting with -----BEGIN \
         CERTIFICATE-----."
        "Le certificat de l’AC est illisible. Fournissez le texte complet, à partir de -----BEGIN \
         CERTIFICATE-----."
        "Das CA-Zertifikat ist nicht lesbar. Geben Sie den vollständigen Text ab -----BEGIN \
         CERTIFICATE----- an."
        "No se puede leer el certificado de CA. Indique el texto completo, desde -----BEGIN \
         CERTIFICATE-----.";
    not_stored(detail)
        "Nothing was changed: {detail}" "Rien n’a été modifié : {detail}"
        "Nichts wurde geändert: {detail}" "No se ha cambiado nada: {detail}";
    unreachable(detail)
        "The receiver cannot be reached: check its host name, its port and the firewall. \
         ({detail})"
        "Le destinataire est injoignable : vérifiez son nom d’hôte, son port et le pare-feu. \
         ({detail})"
        "Der Empfänger ist nicht erreichbar: Prüfen Sie Hostname, Port und Firewall. ({detail})"
        "No se puede contactar con el destinatario: revise su nombre de host, su puerto y el \
         cortafuegos. ({detail})";
    no_encryption(detail)
        "The TLS connection failed: check the port, and the host name and CA of the certificate. \
         ({detail})"
        "La connexion TLS a échoué : vérifiez le port, ainsi que le nom d’hôte et l’AC du \
         certificat. ({detail})"
        "Die TLS-Verbindung ist fehlgeschlagen: Prüfen Sie den Port sowie Hostname und CA des \
         Zertifikats. ({detail})"
        "Ha fallado la conexión TLS: revise el puerto, así como el nombre de host y la CA del \
         certificado. ({detail})";
    refused(detail)
        "The receiver rejected the message: check the addresses, account and encryption. \
         ({detail})"
        "Le destinataire a rejeté le message : vérifiez les adresses, le compte et le \
         chiffrement. ({detail})"
        "Der Empfänger hat die Nachricht abgelehnt: Prüfen Sie Adressen, Konto und \
         Verschlüsselung. ({detail})"
        "El destinatario ha rechazado el mensaje: revise las direcciones, la cuenta y el cifrado. \
         ({detail})";
    late()
        "The receiver did not respond in time: check the port, encryption and firewall."
        "Le destinataire n’a pas répondu à temps : vérifiez le port, le chiffrement et le \
         pare-feu."
        "Der Empfänger hat nicht rechtzeitig geantwortet: Prüfen Sie Port, Verschlüsselung und \
         Firewall."
        "El destinatario no ha respondido a tiempo: revise el puerto, el cifrado y el cortafuegos.";
    not_asked(detail)
        "The server is not responding, or runs an older version of Havre. ({detail})"
        "Le serveur est injoignable ou exécute une ancienne version de Havre. ({detail})"
        "Der Server antwortet nicht oder verwendet eine ältere Version von Havre. ({detail})"
        "El servidor no responde o ejecuta una versión anterior de Havre. ({detail})";
}
