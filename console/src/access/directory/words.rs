//! The texts about company accounts (LDAP).

crate::words::words! {
    title()
        "Company accounts (LDAP, Active Directory)" "Comptes d’entreprise (LDAP, Active Directory)"
        "Firmenkonten (LDAP, Active Directory)" "Cuentas de empresa (LDAP, Active Directory)";
    introduction()
        "Members of the groups below can sign in with their company password. Local Havre \
         accounts keep working, even if the directory is down. Saving signs out all company \
         accounts."
        "Les membres des groupes ci-dessous peuvent se connecter avec leur mot de passe \
         d’entreprise. Les comptes locaux de Havre restent utilisables, même si l’annuaire est en \
         panne. L’enregistrement déconnecte tous les comptes d’entreprise."
        "Mitglieder der folgenden Gruppen können sich mit ihrem Firmenpasswort anmelden. Lokale \
         Havre-Konten funktionieren weiterhin, auch wenn das Verzeichnis ausfällt. Beim Speichern \
         werden alle Firmenkonten abgemeldet."
        "Los miembros de los grupos siguientes pueden iniciar sesión con su contraseña de \
         empresa. Las cuentas locales de Havre siguen funcionando aunque falle el directorio. Al \
         guardar se cierran las sesiones de todas las cuentas de empresa.";
    servers()
        "Directory servers" "Serveurs d’annuaire" "Verzeichnisserver" "Servidores de directorio";
    servers_help()
        "ldaps://dc1.example.org, or ldap://… for StartTLS. Separate servers with spaces."
        "ldaps://dc1.example.org, ou ldap://… pour StartTLS. Séparez les serveurs par des espaces."
        "ldaps://dc1.example.org oder ldap://… für StartTLS. Trennen Sie mehrere Server durch \
         Leerzeichen."
        "ldaps://dc1.example.org, o ldap://… para StartTLS. Separe los servidores con espacios.";
    authority()
        "CA certificate of the directory (PEM)" "Certificat de l’AC de l’annuaire (PEM)"
        "CA-Zertifikat des Verzeichnisses (PEM)" "Certificado de CA del directorio (PEM)";
    authority_help()
        "Leave empty if your servers already trust this CA."
        "Laissez vide si vos serveurs font déjà confiance à cette AC."
        "Leer lassen, wenn Ihre Server dieser CA bereits vertrauen."
        "Déjelo vacío si sus servidores ya confían en esta CA.";
    base() "Search base" "Base de recherche" "Suchbasis" "Base de búsqueda";
    domain()
        "Domain (Active Directory only)" "Domaine (Active Directory uniquement)"
        "Domäne (nur Active Directory)" "Dominio (únicamente Active Directory)";
    example(value)
        "For example {value}" "Par exemple {value}" "Zum Beispiel {value}" "Por ejemplo {value}";
    reader() "Search account" "Compte de recherche" "Suchkonto" "Cuenta de búsqueda";
    reader_help()
        "Not needed if a domain is set, or if anonymous search is allowed."
        "Inutile si un domaine est indiqué ou si la recherche anonyme est autorisée."
        "Nicht nötig, wenn eine Domäne angegeben oder die anonyme Suche erlaubt ist."
        "No es necesaria si se indica un dominio o se permite la búsqueda anónima.";
    reader_password()
        "Password of the search account" "Mot de passe du compte de recherche"
        "Passwort des Suchkontos" "Contraseña de la cuenta de búsqueda";
    password_kept()
        "Leave empty to keep the stored password. Enter it again if you change the servers or the \
         search account."
        "Laissez vide pour conserver le mot de passe enregistré. Ressaisissez-le si vous changez \
         de serveurs ou de compte de recherche."
        "Leer lassen, um das gespeicherte Passwort zu behalten. Geben Sie es erneut ein, wenn Sie \
         Server oder Suchkonto ändern."
        "Déjela vacía para conservar la contraseña guardada. Vuelva a escribirla si cambia los \
         servidores o la cuenta de búsqueda.";
    group(role)
        "Group for the role “{role}”" "Groupe du rôle « {role} »"
        "Gruppe für die Rolle „{role}“" "Grupo del rol «{role}»";
    try_with()
        "Test with a company account" "Tester avec un compte d’entreprise"
        "Mit einem Firmenkonto testen" "Probar con una cuenta de empresa";
    test() "Test" "Tester" "Testen" "Probar";
    save() "Save" "Enregistrer" "Speichern" "Guardar";
    remove()
        "Stop using the directory" "Ne plus utiliser l’annuaire"
        "Verzeichnis nicht mehr verwenden" "Dejar de usar el directorio";
    works(name, role)
        "Test successful: {name} gets the role “{role}”."
        "Test réussi : {name} obtient le rôle « {role} »."
        "Test erfolgreich: {name} erhält die Rolle „{role}“."
        "Prueba correcta: {name} obtiene el rol «{role}».";
    bad_servers(most)
        "Enter 1 to {most} directory servers, each as ldaps://NAME or ldap://NAME."
        "Indiquez de 1 à {most} serveurs d’annuaire, sous la forme ldaps://NOM ou ldap://NOM."
        "Geben Sie 1 bis {most} Verzeichnisserver an, jeweils als ldaps://NAME oder ldap://NAME."
        "Indique de 1 a {most} servidores de directorio, como ldaps://NOMBRE o ldap://NOMBRE.";
    incomplete()
        "Enter the search base and at least one group as full DNs, such as \
         cn=staff,dc=example,dc=org."
        "Indiquez le DN complet de la base de recherche et d’au moins un groupe, par exemple \
         cn=staff,dc=example,dc=org."
        "Geben Sie die Suchbasis und mindestens eine Gruppe als vollständigen DN an, z. B. \
         cn=staff,dc=example,dc=org."
        "Indique el DN completo de la base de búsqueda y de al menos un grupo, por ejemplo \
         cn=staff,dc=example,dc=org.";
    reader_refused()
        "The name or password of the search account is incorrect or missing."
        "Le nom ou le mot de passe du compte de recherche est incorrect ou manquant."
        "Name oder Passwort des Suchkontos ist falsch oder fehlt."
        "El nombre o la contraseña de la cuenta de búsqueda son incorrectos o faltan.";
    failed(error)
        "The directory query failed. Check the server address, the CA certificate and the search \
         base. ({error})"
        "L’interrogation de l’annuaire a échoué. Vérifiez l’adresse du serveur, le certificat de \
         l’AC et la base de recherche. ({error})"
        "Die Verzeichnisabfrage ist fehlgeschlagen. Prüfen Sie Serveradresse, CA-Zertifikat und \
         Suchbasis. ({error})"
        "Ha fallado la consulta al directorio. Compruebe la dirección del servidor, el \
         certificado de CA y la base de búsqueda. ({error})";
    not_found()
        "The directory has no user with this name, or more than one. Check the search base and \
         the search account."
        "L’annuaire ne contient aucun utilisateur de ce nom, ou en contient plusieurs. Vérifiez \
         la base et le compte de recherche."
        "Das Verzeichnis enthält keinen oder mehrere Benutzer mit diesem Namen. Prüfen Sie \
         Suchbasis und Suchkonto."
        "El directorio no contiene ningún usuario con ese nombre, o contiene varios. Compruebe la \
         base y la cuenta de búsqueda.";
    no_role()
        "The password is correct, but the account is not in any group that has access to this \
         console."
        "Le mot de passe est correct, mais le compte n’appartient à aucun groupe ayant accès à \
         cette console."
        "Das Passwort ist richtig, aber das Konto gehört zu keiner Gruppe mit Zugriff auf diese \
         Konsole."
        "La contraseña es correcta, pero la cuenta no pertenece a ningún grupo con acceso a esta \
         consola.";
    unavailable()
        "Company accounts cannot be verified at the moment. Use a local Havre account."
        "Impossible de vérifier les comptes d’entreprise pour le moment. Utilisez un compte local \
         de Havre."
        "Firmenkonten können derzeit nicht geprüft werden. Verwenden Sie ein lokales Havre-Konto."
        "En este momento no se pueden verificar las cuentas de empresa. Use una cuenta local de \
         Havre.";
    changed_meanwhile()
        "Nothing was saved, because another user has changed these settings. Reload the page to \
         see them."
        "Rien n’a été enregistré, car un autre utilisateur a modifié ces réglages. Rechargez la \
         page pour les voir."
        "Es wurde nichts gespeichert, weil ein anderer Benutzer diese Einstellungen geändert hat. \
         Laden Sie die Seite neu."
        "No se ha guardado nada porque otro usuario ha cambiado estos ajustes. Vuelva a cargar la \
         página para verlos.";
}
