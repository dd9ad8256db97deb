//! The texts of the page about certificates.

use havre_runtime::system::host::ROOT_FIRST;

crate::words::words! {
    title()
        "Trust the console in this browser" "Approuver la console dans ce navigateur"
        "Der Konsole in diesem Browser vertrauen" "Confiar en la consola en este navegador";
    why()
        "Browsers show a warning until they trust the certificate authority (CA) of your servers. \
         Install the CA certificate once on each device. It is valid only for these names and \
         addresses:"
        "Les navigateurs affichent un avertissement tant qu’ils n’approuvent pas l’autorité de \
         certification (AC) de vos serveurs. Installez son certificat une fois sur chaque \
         appareil. Il n’est valable que pour ces noms et adresses :"
        "Browser zeigen eine Warnung, solange sie der Zertifizierungsstelle (CA) Ihrer Server \
         nicht vertrauen. Installieren Sie das CA-Zertifikat einmal auf jedem Gerät. Es gilt nur \
         für diese Namen und Adressen:"
        "Los navegadores muestran un aviso mientras no confíen en la autoridad de certificación \
         (CA) de sus servidores. Instale el certificado de la CA una vez en cada equipo. Es \
         válido únicamente para estos nombres y direcciones:";
    download()
        "Download the file" "Téléchargez le fichier" "Datei herunterladen" "Descargue el archivo";
    compare()
        "Compare the fingerprint" "Comparez l’empreinte"
        "Fingerabdruck vergleichen" "Compare la huella";
    how_to_compare()
        "Open the file. Its fingerprint must match one of those that this command prints on a \
         server:"
        "Ouvrez le fichier. Son empreinte doit correspondre à l’une de celles que cette commande \
         affiche sur un serveur :"
        "Öffnen Sie die Datei. Ihr Fingerabdruck muss mit einem der Werte übereinstimmen, die \
         dieser Befehl auf einem Server ausgibt:"
        "Abra el archivo. Su huella debe coincidir con una de las que muestra este comando en un \
         servidor:";
    add()
        "Install the certificate, then restart the browser"
        "Installez le certificat, puis relancez le navigateur"
        "Zertifikat installieren, dann den Browser neu starten"
        "Instale el certificado y reinicie el navegador";
    windows()
        "Open the file, choose “Install Certificate”, and place it in the store “Trusted Root \
         Certification Authorities”."
        "Ouvrez le fichier, choisissez « Installer un certificat » et placez-le dans le magasin « \
         Autorités de certification racines de confiance »."
        "Öffnen Sie die Datei, wählen Sie „Zertifikat installieren“ und den Speicher \
         „Vertrauenswürdige Stammzertifizierungsstellen“."
        "Abra el archivo, elija «Instalar certificado» y colóquelo en el almacén «Entidades de \
         certificación raíz de confianza».";
    macos()
        "Open the file. In Keychain Access, open “Havre console” and choose “Always Trust” for \
         SSL."
        "Ouvrez le fichier. Dans Trousseaux d’accès, ouvrez « Havre console » et choisissez « \
         Toujours approuver » pour SSL."
        "Öffnen Sie die Datei, dann in der Schlüsselbundverwaltung „Havre console“, und wählen \
         Sie für SSL „Immer vertrauen“."
        "Abra el archivo. En Acceso a Llaveros, abra «Havre console» y elija «Confiar siempre» \
         para SSL.";
    linux()
        "Open chrome://certificate-manager and import the file as a trusted certificate."
        "Ouvrez chrome://certificate-manager et importez le fichier comme certificat de confiance."
        "Öffnen Sie chrome://certificate-manager und importieren Sie die Datei als \
         vertrauenswürdiges Zertifikat."
        "Abra chrome://certificate-manager e importe el archivo como certificado de confianza.";
    firefox()
        "In the settings, search for “certificates”. Import the file under “Authorities”, and \
         trust it to identify websites."
        "Dans les paramètres, cherchez « certificats ». Importez le fichier sous « Autorités » et \
         confirmez-le pour identifier des sites web."
        "Suchen Sie in den Einstellungen nach „Zertifikate“. Importieren Sie die Datei unter \
         „Zertifizierungsstellen“, mit Vertrauen für Websites."
        "En los ajustes, busque «certificados». Importe el archivo en «Autoridades» y confíe en \
         él para identificar sitios web.";
    iphone()
        "Open the file and install the profile in Settings. Then switch it on under General › \
         About › Certificate Trust Settings."
        "Ouvrez le fichier et installez le profil dans Réglages. Activez-le ensuite sous Général \
         › Informations › Réglages des certificats."
        "Öffnen Sie die Datei und installieren Sie das Profil in den Einstellungen. Schalten Sie \
         es dann unter Allgemein › Info › Zertifikatsvertrauenseinstellungen ein."
        "Abra el archivo e instale el perfil en Ajustes. Después actívelo en General › \
         Información › Ajustes de confianza de certificados.";
    android()
        "In the settings, search for “CA certificate” and choose the file."
        "Dans les paramètres, cherchez « Certificat CA » et choisissez le fichier."
        "Suchen Sie in den Einstellungen nach „CA-Zertifikat“ und wählen Sie die Datei."
        "En los ajustes, busque «Certificado de CA» y elija el archivo.";
    renews_itself(node, end)
        "The certificate of {node} expires on {end}. It is renewed automatically, so no action is \
         needed."
        "Le certificat de {node} expire le {end}. Il est renouvelé automatiquement ; aucune \
         action n’est requise."
        "Das Zertifikat von {node} läuft am {end} ab. Es wird automatisch erneuert; Sie müssen \
         nichts tun."
        "El certificado de {node} caduca el {end}. Se renueva automáticamente; no es necesario \
         hacer nada.";
    installed(node, issuer, end)
        "{node} uses a certificate issued by {issuer}. Install a new one before {end}."
        "{node} présente un certificat émis par {issuer}. Installez-en un nouveau avant le {end}."
        "{node} verwendet ein Zertifikat von {issuer}. Installieren Sie vor dem {end} ein neues."
        "{node} presenta un certificado emitido por {issuer}. Instale otro antes del {end}.";
    own()
        "{ROOT_FIRST} can install a company certificate on each server:"
        "{ROOT_FIRST} peut installer un certificat de votre entreprise sur chaque serveur :"
        "{ROOT_FIRST} kann auf jedem Server ein Zertifikat Ihrer Firma installieren:"
        "{ROOT_FIRST} puede instalar un certificado de su empresa en cada servidor:";
    back() "Go to the console" "Aller à la console" "Zur Konsole" "Ir a la consola";
}
