//! The words of the page about certificates.

use havre_runtime::system::host::ROOT_FIRST;

crate::words::words! {
    title()
        "Make this browser trust the console"
        "Faire reconnaître la console par ce navigateur"
        "Diesen Browser der Konsole vertrauen lassen"
        "Hacer que este navegador confíe en la consola";
    why()
        "Browsers warn until they know the certificate authority of your servers. Add it once on \
         each device. It is valid only for these names and addresses:"
        "Les navigateurs avertissent tant qu’ils ignorent l’autorité de certification de vos \
         serveurs. Ajoutez-la une fois par appareil. Elle ne vaut que pour ces noms et adresses \
         :"
        "Browser warnen, bis sie die Zertifizierungsstelle Ihrer Server kennen. Fügen Sie sie \
         auf jedem Gerät einmal hinzu. Sie gilt nur für diese Namen und Adressen:"
        "Los navegadores avisan hasta que conocen la autoridad de certificación de sus \
         servidores. Añádala una vez en cada equipo. Solo vale para estos nombres y \
         direcciones:";
    download()
        "Download the file" "Téléchargez le fichier" "Datei herunterladen" "Descargue el archivo";
    compare()
        "Compare the fingerprint" "Comparez l’empreinte"
        "Fingerabdruck vergleichen" "Compare la huella";
    how_to_compare()
        "Open the file. Its fingerprint must be one of those that this command prints on a server:"
        "Ouvrez le fichier. Son empreinte doit être l’une de celles qu’affiche cette commande \
         sur un serveur :"
        "Öffnen Sie die Datei. Ihr Fingerabdruck muss einer von denen sein, die dieser Befehl \
         auf einem Server ausgibt:"
        "Abra el archivo. Su huella debe ser una de las que muestra este comando en un servidor:";
    add()
        "Add it, then restart the browser" "Ajoutez-le, puis relancez le navigateur"
        "Hinzufügen, dann den Browser neu starten" "Añádalo y reinicie el navegador";
    windows()
        "Open the file, choose “Install Certificate”, and place it in the store “Trusted Root \
         Certification Authorities”."
        "Ouvrez le fichier, choisissez « Installer un certificat » et placez-le dans le magasin \
         « Autorités de certification racines de confiance »."
        "Öffnen Sie die Datei, wählen Sie „Zertifikat installieren“ und den Speicher \
         „Vertrauenswürdige Stammzertifizierungsstellen“."
        "Abra el archivo, elija «Instalar certificado» y colóquelo en el almacén «Entidades de \
         certificación raíz de confianza».";
    macos()
        "Open the file. In Keychain Access, open “Havre console” and choose “Always Trust” for SSL."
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
        "Dans les paramètres, cherchez « certificats ». Importez le fichier sous « Autorités » \
         et confirmez-le pour identifier des sites web."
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
        "The certificate of {node} ends on {end}. It is renewed by itself; you need do nothing."
        "Le certificat de {node} expire le {end}. Il se renouvelle seul ; vous n’avez rien à faire."
        "Das Zertifikat von {node} endet am {end}. Es erneuert sich selbst; Sie müssen nichts tun."
        "El certificado de {node} caduca el {end}. Se renueva solo; no tiene que hacer nada.";
    installed(node, issuer, end)
        "{node} shows a certificate issued by {issuer}. Install a new one before {end}."
        "{node} présente un certificat émis par {issuer}. Installez-en un nouveau avant le {end}."
        "{node} zeigt ein Zertifikat von {issuer}. Installieren Sie vor dem {end} ein neues."
        "{node} presenta un certificado emitido por {issuer}. Instale otro antes del {end}.";
    own()
        "{ROOT_FIRST} can install a certificate of your company on each server:"
        "{ROOT_FIRST} peut installer un certificat de votre entreprise sur chaque serveur :"
        "{ROOT_FIRST} kann auf jedem Server ein Zertifikat Ihrer Firma installieren:"
        "{ROOT_FIRST} puede instalar un certificado de su empresa en cada servidor:";
    back() "To the console" "Aller à la console" "Zur Konsole" "Ir a la consola";
}
