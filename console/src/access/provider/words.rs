//! The texts about single sign-on (OpenID Connect).

crate::words::words! {
    title()
        "Single sign-on (OpenID Connect)" "Authentification unique (OpenID Connect)"
        "Single Sign-on (OpenID Connect)" "Inicio de sesión único (OpenID Connect)";
    sign_in()
        "Sign in with single sign-on" "Se connecter par authentification unique"
        "Mit Single Sign-on anmelden" "Entrar con inicio de sesión único";
    introduction()
        "Users sign in at your identity provider, and their groups determine their role. Register \
         Havre there as a web application with these redirect URIs:"
        "Les utilisateurs se connectent auprès de votre fournisseur d’identité, et leurs groupes \
         déterminent leur rôle. Déclarez-y Havre comme application web avec ces URI de \
         redirection :"
        "Benutzer melden sich bei Ihrem Identitätsanbieter an, und ihre Gruppen bestimmen ihre \
         Rolle. Registrieren Sie Havre dort als Webanwendung mit diesen Redirect-URIs:"
        "Los usuarios inician sesión en su proveedor de identidad, y sus grupos determinan su rol. \
         Registre allí Havre como aplicación web con estas URI de redirección:";
    issuer() "Issuer URL" "URL de l’émetteur (issuer)" "Issuer-URL" "URL del emisor (issuer)";
    client_id() "Client ID" "ID client" "Client-ID" "Id. de cliente";
    client_secret() "Client secret" "Secret client" "Client-Secret" "Secreto de cliente";
    secret_kept()
        "Leave this field empty to keep the stored secret."
        "Laissez ce champ vide pour conserver le secret enregistré."
        "Lassen Sie dieses Feld leer, um das gespeicherte Secret beizubehalten."
        "Deje este campo en blanco para conservar el secreto guardado.";
    groups_claim()
        "Claim that lists the groups" "Revendication (claim) qui contient les groupes"
        "Claim, der die Gruppen enthält" "Claim que contiene los grupos";
    scopes()
        "Scopes besides openid" "Scopes en plus d’openid" "Scopes außer openid"
        "Scopes además de openid";
    authority()
        "Custom CA certificate (PEM, optional)" "Certificat d’AC personnalisé (PEM, facultatif)"
        "Eigenes CA-Zertifikat (PEM, optional)" "Certificado de CA propio (PEM, opcional)";
    accept_old()
        "Accept an old sign-in" "Accepter une connexion ancienne" "Ältere Anmeldung akzeptieren"
        "Aceptar un inicio de sesión antiguo";
    accept_old_help()
        "While the browser is signed in at the provider, anyone at that browser can then unlock a \
         locked session."
        "Tant que le navigateur est connecté au fournisseur, toute personne qui l’utilise peut \
         alors déverrouiller une session."
        "Solange der Browser beim Anbieter angemeldet ist, kann dann jeder an diesem Browser eine \
         gesperrte Sitzung entsperren."
        "Mientras el navegador tenga sesión en el proveedor, cualquiera que lo use podrá \
         desbloquear una sesión bloqueada.";
    remove()
        "Turn off single sign-on" "Désactiver l’authentification unique"
        "Single Sign-on abschalten" "Desactivar el inicio de sesión único";
    not_signed_in()
        "The sign-in failed" "La connexion a échoué" "Die Anmeldung ist fehlgeschlagen"
        "No se ha podido iniciar sesión";
    back()
        "Back to the sign-in page" "Retour à la page de connexion" "Zurück zur Anmeldeseite"
        "Volver a la página de inicio de sesión";
    incomplete()
        "Enter an issuer URL that begins with https://, the client ID, the claim for the groups, \
         and the group of at least one role."
        "Saisissez une URL d’émetteur commençant par https://, l’ID client, la revendication des \
         groupes et le groupe d’au moins un rôle."
        "Geben Sie eine Issuer-URL mit https://, die Client-ID, den Claim für die Gruppen und die \
         Gruppe mindestens einer Rolle an."
        "Indique una URL de emisor que empiece por https://, el id. de cliente, el claim de los \
         grupos y el grupo de al menos un rol.";
    bad_authority()
        "The CA certificate cannot be read. Provide it in PEM format."
        "Le certificat de l’AC est illisible. Fournissez-le au format PEM."
        "Das CA-Zertifikat ist nicht lesbar. Geben Sie es im PEM-Format an."
        "No se puede leer el certificado de CA. Indíquelo en formato PEM.";
    secret_needed()
        "The issuer, the client ID or the CA certificate has changed. Enter the client secret \
         again."
        "L’émetteur, l’ID client ou le certificat d’AC a changé. Saisissez à nouveau le secret \
         client."
        "Issuer, Client-ID oder CA-Zertifikat wurden geändert. Geben Sie das Client-Secret erneut \
         ein."
        "Ha cambiado el emisor, el id. de cliente o el certificado de CA. Escriba de nuevo el \
         secreto de cliente.";
    not_configured()
        "Single sign-on is turned off. Sign in with a user name and a password."
        "L’authentification unique est désactivée. Connectez-vous avec un nom d’utilisateur et un \
         mot de passe."
        "Single Sign-on ist abgeschaltet. Melden Sie sich mit Benutzername und Passwort an."
        "El inicio de sesión único está desactivado. Entre con un nombre de usuario y una \
         contraseña.";
    failed(error)
        "A request to the identity provider failed: check the issuer URL, the CA certificate and \
         the client secret. ({error})"
        "Une requête au fournisseur d’identité a échoué : vérifiez l’URL de l’émetteur, le \
         certificat d’AC et le secret client. ({error})"
        "Eine Anfrage an den Identitätsanbieter ist fehlgeschlagen: Prüfen Sie Issuer-URL, \
         CA-Zertifikat und Client-Secret. ({error})"
        "Ha fallado una petición al proveedor de identidad: revise la URL del emisor, el \
         certificado de CA y el secreto de cliente. ({error})";
    unavailable()
        "A request to the identity provider failed. Try again, or sign in with a local account. \
         The audit log has the details."
        "Une requête au fournisseur d’identité a échoué. Réessayez, ou connectez-vous avec un \
         compte local. Le journal d’audit donne les détails."
        "Eine Anfrage an den Identitätsanbieter ist fehlgeschlagen. Versuchen Sie es erneut oder \
         melden Sie sich mit einem lokalen Konto an. Die Details stehen im Audit-Protokoll."
        "Ha fallado una petición al proveedor de identidad. Vuelva a intentarlo o entre con una \
         cuenta local. El registro de auditoría contiene los detalles.";
    other_issuer(issuer)
        "The identity provider calls itself “{issuer}”. Enter exactly that issuer URL."
        "Le fournisseur d’identité se nomme « {issuer} ». Saisissez exactement cette URL \
         d’émetteur."
        "Der Identitätsanbieter nennt sich „{issuer}“. Geben Sie genau diese Issuer-URL an."
        "El proveedor de identidad se identifica como «{issuer}». Escriba exactamente esa URL de \
         emisor.";
    denied(error)
        "The identity provider refused the sign-in. ({error})"
        "Le fournisseur d’identité a refusé la connexion. ({error})"
        "Der Identitätsanbieter hat die Anmeldung abgelehnt. ({error})"
        "El proveedor de identidad ha rechazado el inicio de sesión. ({error})";
    stale()
        "This sign-in has expired, or it was begun in another window. Sign in again."
        "Cette connexion a expiré ou a été commencée dans une autre fenêtre. Reconnectez-vous."
        "Diese Anmeldung ist abgelaufen oder wurde in einem anderen Fenster begonnen. Melden Sie \
         sich erneut an."
        "Este inicio de sesión ha caducado o se empezó en otra ventana. Vuelva a iniciar sesión.";
    bad_token(error)
        "The identity provider’s ID token is invalid: check the client ID and the server’s clock. \
         ({error})"
        "Le jeton d’identité du fournisseur n’est pas valide : vérifiez l’ID client et l’horloge \
         du serveur. ({error})"
        "Das ID-Token des Identitätsanbieters ist ungültig: Prüfen Sie die Client-ID und die Uhr \
         des Servers. ({error})"
        "El token de identidad del proveedor no es válido: revise el id. de cliente y el reloj del \
         servidor. ({error})";
    old_sign_in()
        "The identity provider has not confirmed a recent sign-in (auth_time). If it cannot, an \
         administrator can select “Accept an old sign-in”."
        "Le fournisseur d’identité n’a pas confirmé de connexion récente (auth_time). S’il ne le \
         peut pas, un administrateur peut cocher « Accepter une connexion ancienne »."
        "Der Identitätsanbieter hat keine kürzliche Anmeldung bestätigt (auth_time). Falls er das \
         nicht kann, kann ein Administrator „Ältere Anmeldung akzeptieren“ wählen."
        "El proveedor de identidad no ha confirmado un inicio de sesión reciente (auth_time). Si \
         no puede, un administrador puede marcar «Aceptar un inicio de sesión antiguo».";
    no_role(name)
        "The user {name} is not in any group that has a role. Ask an administrator for access."
        "L’utilisateur {name} n’appartient à aucun groupe doté d’un rôle. Demandez l’accès à un \
         administrateur."
        "Der Benutzer {name} ist in keiner Gruppe, die eine Rolle hat. Bitten Sie einen \
         Administrator um Zugriff."
        "El usuario {name} no pertenece a ningún grupo con un rol. Pida acceso a un administrador.";
}
