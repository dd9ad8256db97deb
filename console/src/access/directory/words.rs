//! The words about company accounts.

crate::words::words! {
    title()
        "Company accounts (LDAP, Active Directory)" "Comptes d’entreprise (LDAP, Active Directory)"
        "Firmenkonten (LDAP, Active Directory)" "Cuentas de empresa (LDAP, Active Directory)";
    introduction()
        "Members of the groups below sign in with their company password. Havre’s own accounts \
         go on working, also when the directory is down. Saving signs all company accounts out."
        "Les membres des groupes ci-dessous se connectent avec leur mot de passe d’entreprise. \
         Les comptes de Havre restent valables, même si l’annuaire est en panne. Enregistrer \
         déconnecte tous les comptes d’entreprise."
        "Mitglieder der Gruppen unten melden sich mit ihrem Firmenpasswort an. Havres eigene \
         Konten gelten weiter, auch wenn das Verzeichnis ausfällt. Speichern meldet alle \
         Firmenkonten ab."
        "Los miembros de los grupos de abajo entran con su contraseña de empresa. Las cuentas de \
         Havre siguen valiendo, aunque falle el directorio. Guardar cierra la sesión de todas las \
         cuentas de empresa.";
    servers()
        "Directory servers" "Serveurs d’annuaire" "Verzeichnisserver" "Servidores de directorio";
    servers_help()
        "ldaps://dc1.example.org, or ldap://… for StartTLS. Separate several by spaces."
        "ldaps://dc1.example.org, ou ldap://… pour StartTLS. Séparez-les par des espaces."
        "ldaps://dc1.example.org, oder ldap://… für StartTLS. Mehrere durch Leerzeichen trennen."
        "ldaps://dc1.example.org, o ldap://… para StartTLS. Sepárelos con espacios.";
    authority()
        "Their certificate authority (PEM)" "Leur autorité de certification (PEM)"
        "Deren Zertifizierungsstelle (PEM)" "Su autoridad de certificación (PEM)";
    authority_help()
        "Leave it empty if your servers already trust it."
        "Laissez vide si vos serveurs lui font déjà confiance."
        "Leer lassen, wenn Ihre Server ihr schon vertrauen."
        "Déjelo vacío si sus servidores ya confían en ella.";
    base() "Search base" "Base de recherche" "Suchbasis" "Base de búsqueda";
    domain()
        "Domain (Active Directory only)" "Domaine (Active Directory seulement)"
        "Domäne (nur Active Directory)" "Dominio (solo Active Directory)";
    example(value)
        "For example {value}" "Par exemple {value}" "Zum Beispiel {value}" "Por ejemplo {value}";
    reader() "Search account" "Compte de recherche" "Suchkonto" "Cuenta de búsqueda";
    reader_help()
        "Not needed with a domain, or if anybody may search."
        "Inutile avec un domaine, ou si la recherche est ouverte à tous."
        "Nicht nötig mit einer Domäne, oder wenn jeder suchen darf."
        "No hace falta con un dominio, o si cualquiera puede buscar.";
    reader_password()
        "Password of the search account" "Mot de passe du compte de recherche"
        "Passwort des Suchkontos" "Contraseña de la cuenta de búsqueda";
    password_kept()
        "Empty keeps the stored one, unless servers or search account change."
        "Vide, l’ancien est conservé, sauf si les serveurs ou le compte changent."
        "Leer behält das gespeicherte, außer wenn Server oder Suchkonto sich ändern."
        "Vacía conserva la guardada, salvo que cambien los servidores o la cuenta.";
    group(role)
        "Group for the role “{role}”" "Groupe du rôle « {role} »"
        "Gruppe für die Rolle „{role}“" "Grupo del rol «{role}»";
    try_with()
        "Try it with a company account" "Essayez avec un compte d’entreprise"
        "Mit einem Firmenkonto ausprobieren" "Pruébelo con una cuenta de empresa";
    test() "Test" "Tester" "Testen" "Probar";
    save() "Save" "Enregistrer" "Speichern" "Guardar";
    remove()
        "Stop using the directory" "Ne plus utiliser l’annuaire"
        "Verzeichnis nicht mehr verwenden" "Dejar de usar el directorio";
    works(name, role)
        "It works: {name} gets the role “{role}”."
        "Cela fonctionne : {name} obtient le rôle « {role} »."
        "Es funktioniert: {name} erhält die Rolle „{role}“."
        "Funciona: {name} obtiene el rol «{role}».";
    bad_servers(most)
        "Set 1 to {most} directory servers, each as ldaps://NAME or ldap://NAME."
        "Indiquez de 1 à {most} serveurs d’annuaire, sous la forme ldaps://NOM ou ldap://NOM."
        "Nennen Sie 1 bis {most} Verzeichnisserver, jeweils als ldaps://NAME oder ldap://NAME."
        "Indique de 1 a {most} servidores de directorio, como ldaps://NOMBRE o ldap://NOMBRE.";
    incomplete()
        "Give the search base and at least one group in full, as cn=staff,dc=example,dc=org."
        "Indiquez en entier la base et au moins un groupe, comme cn=staff,dc=example,dc=org."
        "Nennen Sie Suchbasis und mindestens eine Gruppe vollständig, wie \
         cn=staff,dc=example,dc=org."
        "Indique completos la base y al menos un grupo, como cn=staff,dc=example,dc=org.";
    reader_refused()
        "Name or password of the search account is wrong or missing."
        "Le nom ou le mot de passe du compte de recherche est incorrect ou manque."
        "Name oder Passwort des Suchkontos ist falsch oder fehlt."
        "El nombre o la contraseña de la cuenta de búsqueda son incorrectos o faltan.";
    failed(error)
        "The directory could not be asked. Check its address, its certificate authority and the \
         search base. ({error})"
        "L’annuaire n’a pas pu être interrogé. Vérifiez son adresse, son autorité de \
         certification et la base de recherche. ({error})"
        "Das Verzeichnis ließ sich nicht abfragen. Prüfen Sie Adresse, Zertifizierungsstelle und \
         Suchbasis. ({error})"
        "No se pudo consultar el directorio. Compruebe su dirección, su autoridad de \
         certificación y la base de búsqueda. ({error})";
    not_found()
        "The directory shows nobody of this name, or several. Check search base and search account."
        "L’annuaire ne montre personne de ce nom, ou plusieurs. Vérifiez la base et le compte de \
         recherche."
        "Das Verzeichnis zeigt niemanden dieses Namens, oder mehrere. Prüfen Sie Suchbasis und \
         Suchkonto."
        "El directorio no muestra a nadie con ese nombre, o a varios. Compruebe la base y la \
         cuenta de búsqueda.";
    no_role()
        "The password is right, but the account is in no group that may use this console."
        "Le mot de passe est correct, mais le compte n’est dans aucun groupe admis à cette console."
        "Das Passwort stimmt, aber das Konto ist in keiner Gruppe, die diese Konsole nutzen darf."
        "La contraseña es correcta, pero la cuenta no está en ningún grupo admitido en esta \
         consola.";
    unavailable()
        "Company accounts cannot be checked at the moment. Use one of Havre’s own accounts."
        "Les comptes d’entreprise ne peuvent pas être vérifiés actuellement. Utilisez un compte \
         de Havre."
        "Firmenkonten lassen sich gerade nicht prüfen. Verwenden Sie eines von Havres eigenen \
         Konten."
        "Ahora no se pueden comprobar las cuentas de empresa. Use una cuenta propia de Havre.";
    changed_meanwhile()
        "Nothing was saved: somebody else has changed these settings. Reload the page to see them."
        "Rien n’a été enregistré : quelqu’un a modifié ces réglages. Rechargez la page pour les \
         voir."
        "Nichts wurde gespeichert: jemand hat diese Einstellungen geändert. Laden Sie die Seite \
         neu."
        "No se ha guardado nada: alguien ha cambiado estos ajustes. Recargue la página para \
         verlos.";
}
