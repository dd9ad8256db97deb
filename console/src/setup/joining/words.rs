//! The words of a machine without a cluster.

crate::words::words! {
    welcome()
        "Welcome to Havre" "Bienvenue dans Havre" "Willkommen bei Havre" "Bienvenido a Havre";
    prove()
        "First show that this server is yours. This command prints its code:"
        "Montrez d’abord que ce serveur est le vôtre. Cette commande y affiche son code :"
        "Zeigen Sie zuerst, dass dies Ihr Server ist. Dieser Befehl nennt dort seinen Code:"
        "Demuestre primero que este servidor es suyo. Este comando muestra su código:";
    own_code()
        "Setup code of this server" "Code de ce serveur"
        "Einrichtungscode dieses Servers" "Código de este servidor";
    not_own_code()
        "That is not the code of this server. “havre setup” prints it again."
        "Ce n’est pas le code de ce serveur. « havre setup » l’affiche à nouveau."
        "Das ist nicht der Code dieses Servers. „havre setup“ zeigt ihn erneut."
        "Ese no es el código de este servidor. «havre setup» lo muestra de nuevo.";
    code_again()
        "Reload this page and give this server’s code: it is new after each start of Havre."
        "Rechargez la page et donnez le code de ce serveur : il change à chaque démarrage de Havre."
        "Laden Sie die Seite neu und geben Sie den Code ein: er ist nach jedem Start von Havre neu."
        "Recargue la página y dé el código de este servidor: cambia en cada arranque de Havre.";
    connect_servers()
        "Connect the servers" "Relier les serveurs" "Server verbinden" "Conectar los servidores";
    others(host)
        "Server 1 is this one, {host}. Install and start Havre on the others too. There, this \
         prints address and code:"
        "Le serveur 1 est celui-ci, {host}. Installez et lancez aussi Havre sur les autres. Ceci y \
         affiche l’adresse et le code :"
        "Server 1 ist dieser, {host}. Installieren und starten Sie Havre auch auf den anderen. \
         Adresse und Code zeigt dort:"
        "El servidor 1 es este, {host}. Instale e inicie Havre también en los demás. Allí, esto \
         muestra la dirección y el código:";
    server(number) "Server {number}" "Serveur {number}" "Server {number}" "Servidor {number}";
    its_address() "Its address" "Son adresse" "Seine Adresse" "Su dirección";
    its_code() "Its setup code" "Son code" "Sein Einrichtungscode" "Su código";
    more_servers()
        "More servers, only for a web farm" "D’autres serveurs, pour une ferme web uniquement"
        "Weitere Server, nur für eine Webfarm" "Más servidores, solo para una granja web";
    witness()
        "Witness (recommended)" "Témoin (recommandé)" "Zeuge (empfohlen)" "Testigo (recomendado)";
    why_witness()
        "Any small third machine that stays on. Without it, a broken cable between the servers can \
         make both run the application."
        "Une petite troisième machine qui reste allumée. Sans elle, un câble coupé entre les \
         serveurs peut faire tourner l’application sur les deux."
        "Ein kleiner dritter Rechner, der eingeschaltet bleibt. Ohne ihn kann ein defektes Kabel \
         dazu führen, dass beide Server die Anwendung betreiben."
        "Una tercera máquina pequeña que quede encendida. Sin ella, un cable roto entre los \
         servidores puede hacer que ambos ejecuten la aplicación.";
    account()
        "Your new account for this console" "Votre nouveau compte pour cette console"
        "Ihr neues Konto für diese Konsole" "Su nueva cuenta para esta consola";
    your_name() "Name" "Nom" "Name" "Nombre";
    password(least)
        "Password ({least}+ characters)" "Mot de passe ({least} signes min.)"
        "Passwort (ab {least} Zeichen)" "Contraseña ({least}+ caracteres)";
    password_again() "Password again" "Confirmation" "Passwort wiederholen" "Repita la contraseña";
    passwords_differ()
        "The two passwords differ." "Les deux mots de passe diffèrent."
        "Die beiden Passwörter sind verschieden." "Las dos contraseñas no coinciden.";
    connect() "Connect" "Relier" "Verbinden" "Conectar";
    by_files()
        "No network between the servers yet? Use files:"
        "Pas encore de réseau entre les serveurs ? Passez par des fichiers :"
        "Noch kein Netz zwischen den Servern? Es geht auch mit Dateien:"
        "¿Aún no hay red entre los servidores? Use archivos:";
    connected()
        "The servers are connected." "Les serveurs sont reliés."
        "Die Server sind verbunden." "Los servidores están conectados.";
    nothing_joined(why)
        "No machine has joined. {why}" "Aucune machine n’a été reliée. {why}"
        "Kein Rechner wurde verbunden. {why}" "No se ha unido ninguna máquina. {why}";
    needs_second()
        "Give address and code of a second server." "Donnez l’adresse et le code du second serveur."
        "Geben Sie Adresse und Code eines zweiten Servers an."
        "Indique la dirección y el código de un segundo servidor.";
    bad_address(typed)
        "“{typed}” is no address. Give one like 192.0.2.12, or a host name."
        "« {typed} » n’est pas une adresse. Donnez par exemple 192.0.2.12, ou un nom d’hôte."
        "„{typed}“ ist keine Adresse. Geben Sie etwa 192.0.2.12 oder einen Hostnamen an."
        "«{typed}» no es una dirección. Indique una como 192.0.2.12, o un nombre de host.";
    wrong_code(address)
        "That is not the code of {address}. “havre setup” there prints it again."
        "Ce n’est pas le code de {address}. « havre setup » l’y affiche à nouveau."
        "Das ist nicht der Code von {address}. „havre setup“ zeigt ihn dort erneut."
        "Ese no es el código de {address}. «havre setup» lo muestra allí de nuevo.";
    named_twice(address)
        "{address} is this server itself, or is named twice. Each needs a machine of its own."
        "{address} est ce serveur même, ou figure deux fois. Il faut des machines distinctes."
        "{address} ist dieser Server selbst oder doppelt genannt. Nennen Sie verschiedene Rechner."
        "{address} es este mismo servidor o figura dos veces. Hacen falta máquinas distintas.";
    unreachable(address, why, port)
        "{address} does not answer ({why}). Does Havre run there, and is TCP port {port} open?"
        "{address} ne répond pas ({why}). Havre y tourne-t-il, le port TCP {port} est-il ouvert ?"
        "{address} antwortet nicht ({why}). Läuft Havre dort, und ist TCP-Port {port} offen?"
        "{address} no responde ({why}). ¿Funciona Havre allí y está abierto el puerto TCP {port}?";
    not_waiting(address)
        "{address} does not wait for a set-up. See “havre cluster state” there."
        "{address} n’attend pas de mise en place. Voyez-y « havre cluster state »."
        "{address} wartet nicht auf eine Einrichtung. Siehe dort „havre cluster state“."
        "{address} no espera una puesta en marcha. Consulte allí «havre cluster state».";
}
