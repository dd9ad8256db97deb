//! The texts of the set-up of a machine that is not in a cluster yet.

crate::words::words! {
    welcome() "Welcome to Havre" "Bienvenue dans Havre" "Willkommen bei Havre" "Bienvenido a Havre";
    prove()
        "To prove that you administer this server, enter its setup code. This command prints the \
         code:"
        "Pour prouver que vous administrez ce serveur, saisissez son code de configuration. Cette \
         commande l’affiche :"
        "Geben Sie den Einrichtungscode ein, um nachzuweisen, dass Sie diesen Server verwalten. \
         Dieser Befehl zeigt ihn an:"
        "Para demostrar que administra este servidor, introduzca su código de configuración. Este \
         comando lo muestra:";
    own_code()
        "Setup code of this server" "Code de configuration de ce serveur"
        "Einrichtungscode dieses Servers" "Código de configuración de este servidor";
    not_own_code()
        "That is not the code of this server. Run “havre setup” to show it again."
        "Ce n’est pas le code de ce serveur. Exécutez « havre setup » pour l’afficher à nouveau."
        "Das ist nicht der Code dieses Servers. Mit „havre setup“ zeigen Sie ihn erneut an."
        "Ese no es el código de este servidor. Ejecute «havre setup» para volver a verlo.";
    code_again()
        "Reload this page and enter this server’s setup code. The code changes each time Havre \
         starts."
        "Rechargez la page et saisissez le code de configuration de ce serveur. Il change à \
         chaque démarrage de Havre."
        "Laden Sie die Seite neu und geben Sie den Einrichtungscode dieses Servers ein. Er ändert \
         sich bei jedem Start von Havre."
        "Vuelva a cargar la página e introduzca el código de configuración de este servidor. \
         Cambia cada vez que se inicia Havre.";
    connect_servers()
        "Connect the servers" "Connecter les serveurs" "Server verbinden" "Conectar los servidores";
    others(host)
        "This server, {host}, is server 1. Install and start Havre on the other machines too. On \
         each of them, this command prints the address and setup code:"
        "Ce serveur, {host}, est le serveur 1. Installez et démarrez aussi Havre sur les autres \
         machines. Sur chacune, cette commande affiche l’adresse et le code de configuration :"
        "Dieser Server, {host}, ist Server 1. Installieren und starten Sie Havre auch auf den \
         anderen Rechnern. Dort zeigt dieser Befehl jeweils Adresse und Einrichtungscode an:"
        "Este servidor, {host}, es el servidor 1. Instale e inicie Havre también en los demás \
         equipos. En cada uno, este comando muestra la dirección y el código de configuración:";
    server(number) "Server {number}" "Serveur {number}" "Server {number}" "Servidor {number}";
    its_address() "Address" "Adresse" "Adresse" "Dirección";
    its_code() "Setup code" "Code de configuration" "Einrichtungscode" "Código de configuración";
    more_servers()
        "More servers (web farm only)" "Autres serveurs (ferme web uniquement)"
        "Weitere Server (nur für eine Webfarm)" "Más servidores (únicamente para una granja web)";
    witness()
        "Witness (recommended)" "Témoin (recommandé)" "Witness (empfohlen)" "Testigo (recomendado)";
    why_witness()
        "Any small third machine that is always on. Without a witness, a network failure between \
         the servers can make both run the application (split brain)."
        "Une troisième machine, même modeste, toujours allumée. Sans témoin, une coupure réseau \
         entre les serveurs peut faire tourner l’application sur les deux (split-brain)."
        "Ein beliebiger kleiner dritter Rechner, der immer läuft. Ohne Witness kann ein \
         Netzwerkausfall zwischen den Servern dazu führen, dass beide die Anwendung ausführen \
         (Split-Brain)."
        "Un tercer equipo, aunque sea modesto, siempre encendido. Sin testigo, un corte de red \
         entre los servidores puede hacer que ambos ejecuten la aplicación (split-brain).";
    account()
        "Your new account for this console" "Votre nouveau compte pour cette console"
        "Ihr neues Konto für diese Konsole" "Su nueva cuenta para esta consola";
    your_name() "User name" "Nom d’utilisateur" "Benutzername" "Nombre de usuario";
    password(least)
        "Password ({least}+ characters)" "Mot de passe ({least} caractères min.)"
        "Passwort (ab {least} Zeichen)" "Contraseña ({least}+ caracteres)";
    password_again()
        "Repeat the password" "Confirmez le mot de passe"
        "Passwort wiederholen" "Repita la contraseña";
    passwords_differ()
        "The passwords do not match." "Les mots de passe ne correspondent pas."
        "Die Passwörter stimmen nicht überein." "Las contraseñas no coinciden.";
    connect() "Connect" "Connecter" "Verbinden" "Conectar";
    by_files()
        "If the servers cannot reach each other yet, set up the cluster with files:"
        "Si les serveurs ne peuvent pas encore communiquer, créez le cluster à l’aide de \
         fichiers :"
        "Wenn sich die Server noch nicht erreichen, richten Sie den Cluster mit Dateien ein:"
        "Si los servidores aún no pueden comunicarse, cree el clúster mediante archivos:";
    connected()
        "The servers are connected." "Les serveurs sont connectés."
        "Die Server sind verbunden." "Los servidores están conectados.";
    nothing_joined(why)
        "No machine has joined. {why}"
        "Aucune machine n’a rejoint le cluster. {why}"
        "Kein Rechner ist dem Cluster beigetreten. {why}"
        "Ningún equipo se ha unido al clúster. {why}";
    needs_second()
        "Enter the address and setup code of a second server."
        "Saisissez l’adresse et le code de configuration d’un second serveur."
        "Geben Sie Adresse und Einrichtungscode eines zweiten Servers ein."
        "Indique la dirección y el código de configuración de un segundo servidor.";
    bad_address(typed)
        "“{typed}” is not a valid address. Enter an IP address such as 192.0.2.12, or a host name."
        "« {typed} » n’est pas une adresse valide. Saisissez une adresse IP, par exemple \
         192.0.2.12, ou un nom d’hôte."
        "„{typed}“ ist keine gültige Adresse. Geben Sie eine IP-Adresse wie 192.0.2.12 oder einen \
         Hostnamen ein."
        "«{typed}» no es una dirección válida. Escriba una dirección IP, como 192.0.2.12, o un \
         nombre de host.";
    wrong_code(address)
        "That is not the code of {address}. Run “havre setup” on that machine to show it again."
        "Ce n’est pas le code de {address}. Exécutez « havre setup » sur cette machine pour \
         l’afficher à nouveau."
        "Das ist nicht der Code von {address}. Mit „havre setup“ zeigen Sie ihn auf diesem \
         Rechner erneut an."
        "Ese no es el código de {address}. Ejecute «havre setup» en ese equipo para volver a \
         verlo.";
    named_twice(address)
        "{address} is this server itself, or was entered twice. Each entry must be a different \
         machine."
        "{address} désigne ce serveur lui-même, ou a été saisie deux fois. Chaque entrée doit \
         désigner une machine différente."
        "{address} ist dieser Server selbst oder wurde doppelt angegeben. Jeder Eintrag muss ein \
         anderer Rechner sein."
        "{address} es este mismo servidor o se ha indicado dos veces. Cada entrada debe ser un \
         equipo distinto.";
    unreachable(address, why, port)
        "{address} is not responding ({why}). Check that Havre is running there and that TCP port \
         {port} is open."
        "{address} est injoignable ({why}). Vérifiez que Havre y est démarré et que le port TCP \
         {port} est ouvert."
        "{address} antwortet nicht ({why}). Prüfen Sie, ob Havre dort läuft und TCP-Port {port} \
         offen ist."
        "{address} no responde ({why}). Compruebe que Havre esté en ejecución allí y que el \
         puerto TCP {port} esté abierto.";
    not_waiting(address)
        "{address} is not waiting to be set up. Run “havre cluster state” on that machine to see \
         its state."
        "{address} n’est pas en attente de configuration. Exécutez « havre cluster state » sur \
         cette machine pour connaître son état."
        "{address} wartet nicht auf eine Einrichtung. „havre cluster state“ zeigt auf diesem \
         Rechner den Zustand an."
        "{address} no está a la espera de configuración. Ejecute «havre cluster state» en ese \
         equipo para ver su estado.";
}
