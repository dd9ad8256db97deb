//! The words of the page about the servers.

pub(super) mod steps;

crate::words::words! {
    all_answer()
        "All servers answer" "Tous les serveurs répondent"
        "Alle Server antworten" "Todos los servidores responden";
    nothing_lost()
        "No connection between them is missing." "Aucune liaison ne manque entre eux."
        "Zwischen ihnen fehlt keine Verbindung." "No falta ninguna conexión entre ellos.";
    single()
        "No second server yet" "Pas encore de second serveur"
        "Noch kein zweiter Server" "Aún no hay un segundo servidor";
    single_remedy()
        "Nobody can take over if this one fails. Make a cluster of two servers for that."
        "Personne ne prend le relais si celui-ci tombe. Il faut pour cela un cluster de deux \
         serveurs."
        "Niemand übernimmt, wenn dieser ausfällt. Bilden Sie dafür einen Cluster aus zwei Servern."
        "Nadie toma el relevo si este falla. Cree para ello un clúster de dos servidores.";
    is_silent(node) "{node} is silent" "{node} est muet" "{node} schweigt" "{node} no da señales";
    silent_remedy()
        "It is switched off, Havre does not run there, or its network is cut. The steps to get \
         it back are below."
        "Il est éteint, Havre n’y fonctionne pas, ou son réseau est coupé. Les étapes pour le \
         rétablir sont ci-dessous."
        "Er ist aus, Havre läuft dort nicht, oder sein Netz ist unterbrochen. Unten steht, wie \
         Sie ihn zurückholen."
        "Está apagado, Havre no funciona allí o su red está cortada. Abajo están los pasos para \
         recuperarlo.";
    network_lost(network)
        "Heartbeats are missing on the network {network}"
        "Des signaux de vie manquent sur le réseau {network}"
        "Im Netz {network} fehlen Lebenszeichen"
        "Faltan latidos en la red {network}";
    network_remedy(port)
        "Check cables and switch of that network, and that UDP port {port} is open in both \
         directions."
        "Vérifiez câbles et commutateur de ce réseau, et que le port UDP {port} est ouvert dans \
         les deux sens."
        "Prüfen Sie Kabel und Switch dieses Netzes, und ob UDP-Port {port} in beide Richtungen \
         offen ist."
        "Revise cables y conmutador de esa red, y que el puerto UDP {port} esté abierto en ambos \
         sentidos.";
    witness_silent()
        "The witness is silent" "Le témoin est muet"
        "Der Zeuge schweigt" "El testigo no da señales";
    witness_remedy()
        "If a server fails now, the applications that rely on the witness can stop. The steps to \
         get it back are below."
        "Si un serveur tombe maintenant, les applications qui dépendent du témoin peuvent \
         s’arrêter. Les étapes pour le rétablir sont ci-dessous."
        "Fällt jetzt ein Server aus, können Anwendungen stoppen, die den Zeugen brauchen. Unten \
         steht, wie Sie ihn zurückholen."
        "Si ahora falla un servidor, las aplicaciones que dependen del testigo pueden detenerse. \
         Abajo están los pasos para recuperarlo.";
    port_closed(node, port)
        "{node} is heard, but does not answer on port {port}"
        "{node} est entendu, mais ne répond pas sur le port {port}"
        "{node} wird gehört, antwortet aber nicht auf Port {port}"
        "Se oye a {node}, pero no responde en el puerto {port}";
    port_remedy(port)
        "Orders and settings do not reach it; a takeover does not need them. If this lasts, open \
         TCP port {port} between the servers."
        "Ordres et réglages ne lui parviennent pas ; une reprise n’en a pas besoin. Si cela \
         dure, ouvrez le port TCP {port} entre les serveurs."
        "Befehle und Einstellungen erreichen ihn nicht; eine Übernahme braucht sie nicht. Bleibt \
         es dabei, öffnen Sie TCP-Port {port} zwischen den Servern."
        "No le llegan órdenes ni ajustes; un relevo no los necesita. Si esto dura, abra el \
         puerto TCP {port} entre los servidores.";
    who_hears_whom() "Who hears whom" "Qui entend qui" "Wer wen hört" "Quién oye a quién";
    says(node) "{node} says" "Selon {node}" "{node} meldet" "Según {node}";
    heard_on(node, network)
        "{node} is heard on the network {network}" "{node} est entendu sur le réseau {network}"
        "{node} ist im Netz {network} zu hören" "Se oye a {node} en la red {network}";
    not_heard_on(node, network)
        "{node} is not heard on the network {network}"
        "{node} n’est pas entendu sur le réseau {network}"
        "{node} ist im Netz {network} nicht zu hören"
        "No se oye a {node} en la red {network}";
    no_heartbeats()
        "No application needs heartbeats here"
        "Aucune application n’a besoin de signaux de vie ici"
        "Keine Anwendung braucht hier Lebenszeichen"
        "Ninguna aplicación necesita latidos aquí";
    witness_answers()
        "The witness answers" "Le témoin répond" "Der Zeuge antwortet" "El testigo responde";
    no_witness()
        "No witness is in use" "Aucun témoin n’est utilisé"
        "Kein Zeuge wird verwendet" "No se usa ningún testigo";
    cannot_be_asked()
        "Nothing: it does not answer" "Rien : il ne répond pas"
        "Nichts: er antwortet nicht" "Nada: no responde";
    last_answer() "Last answer:" "Dernière réponse :" "Letzte Antwort:" "Última respuesta:";
    copying(module, sent, speed)
        "{module} is being copied: {sent} sent, at {speed}/s"
        "Copie de {module} : {sent} envoyés, à {speed}/s"
        "{module} wird kopiert: {sent} gesendet, mit {speed}/s"
        "Copiando {module}: {sent} enviados, a {speed}/s";
    runs_apart(module)
        "{module} runs here without the other server since:"
        "{module} fonctionne ici sans l’autre serveur depuis :"
        "{module} läuft hier ohne den anderen Server seit:"
        "{module} funciona aquí sin el otro servidor desde:";
    server() "Server" "Serveur" "Server" "Servidor";
    version() "Version" "Version" "Version" "Versión";
    clock() "Clock" "Horloge" "Uhr" "Reloj";
    room() "Free room" "Espace libre" "Freier Platz" "Espacio libre";
    certificate() "Certificate" "Certificat" "Zertifikat" "Certificado";
    not_known() "not known" "inconnu" "unbekannt" "se desconoce";
    other_version(node)
        "Not the same as on {node}: update the older one."
        "Différente de celle de {node} : mettez à jour la plus ancienne."
        "Nicht wie auf {node}: aktualisieren Sie die ältere."
        "No es la de {node}: actualice la más antigua.";
    reference() "reference" "référence" "Bezug" "referencia";
    same_time(node) "as on {node}" "comme sur {node}" "wie auf {node}" "como en {node}";
    ahead(span, node)
        "{span} ahead of {node}: check NTP." "{span} d’avance sur {node} : vérifiez NTP."
        "{span} vor {node}: prüfen Sie NTP." "{span} por delante de {node}: revise NTP.";
    behind(span, node)
        "{span} behind {node}: check NTP." "{span} de retard sur {node} : vérifiez NTP."
        "{span} hinter {node}: prüfen Sie NTP." "{span} por detrás de {node}: revise NTP.";
    data_of(module)
        "Data of {module}" "Données de {module}" "Daten von {module}" "Datos de {module}";
    state_and_logs()
        "State and logs" "État et journaux" "Zustand und Protokolle" "Estado y registros";
    nearly_full()
        "Nearly full: make room." "Presque plein : libérez de l’espace."
        "Fast voll: schaffen Sie Platz." "Casi lleno: libere espacio.";
    until(date) "until {date}" "jusqu’au {date}" "bis {date}" "hasta el {date}";
    renew()
        "Replication ends with it. Renew it:"
        "La réplication s’arrête avec lui. Renouvelez-le :"
        "Mit ihm endet die Replikation. Erneuern Sie es:"
        "La replicación termina con él. Renuévelo:";
    save_for_support()
        "Save everything for support" "Tout enregistrer pour le support"
        "Alles für den Support speichern" "Guardar todo para el soporte";
    trust()
        "Trust this console in your browser" "Faire confiance à cette console dans le navigateur"
        "Dieser Konsole im Browser vertrauen" "Confiar en esta consola en el navegador";
    about_support()
        "An admin can save logs and settings of all servers in one file. Keys and the values of \
         variables are left out; names and addresses are in it."
        "Un administrateur peut enregistrer journaux et réglages de tous les serveurs dans un \
         fichier. Clés et valeurs des variables sont omises ; noms et adresses y figurent."
        "Administratoren können Protokolle und Einstellungen aller Server in einer Datei \
         speichern. Schlüssel und Werte von Variablen fehlen darin; Namen und Adressen sind \
         enthalten."
        "Un administrador puede guardar registros y ajustes de todos los servidores en un \
         archivo. Se omiten claves y valores de variables; nombres y direcciones sí figuran.";
}
