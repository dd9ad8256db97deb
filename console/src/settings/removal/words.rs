//! The texts of the removal of an application.

use havre_runtime::system::host::either;

const ENABLE: &str =
    either("systemctl enable --now NAME", "Set-Service NAME -StartupType Automatic");

crate::words::words! {
    link()
        "Remove the application…" "Retirer l’application…"
        "Anwendung entfernen…" "Quitar la aplicación…";
    title(name)
        "Remove {name} from Havre?" "Retirer {name} de Havre ?"
        "{name} aus Havre entfernen?" "¿Quitar {name} de Havre?";
    stops(nodes)
        "Havre stops the application on {nodes}, and no longer protects it."
        "Havre arrête l’application sur {nodes} et ne la protège plus."
        "Havre stoppt die Anwendung auf {nodes} und schützt sie nicht mehr."
        "Havre detiene la aplicación en {nodes} y deja de protegerla.";
    address_goes(addresses)
        "Clients can no longer connect to the virtual IP address {addresses}."
        "Les clients ne pourront plus se connecter à l’adresse IP virtuelle {addresses}."
        "Clients können sich nicht mehr mit der virtuellen IP-Adresse {addresses} verbinden."
        "Los clientes ya no podrán conectarse a la dirección IP virtual {addresses}.";
    start_it_yourself()
        "The application’s service stays installed, but stopped, and does not start at boot. To \
         use it without Havre, enable it yourself: {ENABLE}."
        "Le service de l’application reste installé, mais arrêté, et ne se lance pas au démarrage. \
         Pour l’utiliser sans Havre, activez-le vous-même : {ENABLE}."
        "Der Dienst der Anwendung bleibt installiert, ist aber gestoppt und startet nicht beim \
         Hochfahren. Um ihn ohne Havre zu nutzen, aktivieren Sie ihn selbst: {ENABLE}."
        "El servicio de la aplicación sigue instalado, pero detenido, y no se inicia al arrancar. \
         Para usarlo sin Havre, actívelo usted mismo: {ENABLE}.";
    data_stays(folders)
        "The data in {folders} stays on each server, but is no longer replicated."
        "Les données de {folders} restent sur chaque serveur, mais ne sont plus répliquées."
        "Die Daten in {folders} bleiben auf jedem Server, werden aber nicht mehr repliziert."
        "Los datos de {folders} permanecen en cada servidor, pero dejan de replicarse.";
    latest_on(node)
        "The latest data is on {node}." "Les données les plus récentes sont sur {node}."
        "Die neuesten Daten liegen auf {node}." "Los datos más recientes están en {node}.";
    backup()
        "Each server saves the settings and scripts in the “backup” folder of its state directory."
        "Chaque serveur sauvegarde les réglages et les scripts dans le dossier « backup » de son \
         répertoire d’état."
        "Jeder Server sichert die Einstellungen und Skripte im Ordner „backup“ seines \
         Zustandsverzeichnisses."
        "Cada servidor guarda los ajustes y los scripts en la carpeta «backup» de su directorio de \
         estado.";
    type_name(name)
        "To confirm, type the name of the application: {name}"
        "Pour confirmer, saisissez le nom de l’application : {name}"
        "Geben Sie zur Bestätigung den Namen der Anwendung ein: {name}"
        "Para confirmar, escriba el nombre de la aplicación: {name}";
    cancel() "Cancel" "Annuler" "Abbrechen" "Cancelar";
    remove(name)
        "Stop and remove {name}" "Arrêter et retirer {name}"
        "{name} stoppen und entfernen" "Detener y quitar {name}";
    removed(name)
        "{name} was removed, and its data was kept."
        "{name} a été retiré et ses données sont conservées."
        "{name} wurde entfernt; die Daten sind erhalten."
        "Se ha quitado {name} y se han conservado sus datos.";
    silent(node)
        "The application cannot be removed while {node} is not responding, because that server \
         could start it again. Bring the server back online, or replace it first."
        "L’application ne peut pas être retirée tant que {node} est injoignable, car ce serveur \
         pourrait la redémarrer. Remettez-le en ligne ou remplacez-le d’abord."
        "Die Anwendung kann nicht entfernt werden, solange {node} nicht antwortet, denn dieser \
         Server könnte sie wieder starten. Nehmen Sie ihn wieder in Betrieb oder ersetzen Sie ihn \
         zuerst."
        "No se puede quitar la aplicación mientras {node} no responda, porque ese servidor podría \
         volver a iniciarla. Vuelva a ponerlo en línea o sustitúyalo primero.";
    does_not_stop(node)
        "The application was not removed, because it did not stop on {node}. Force the stop on the \
         application’s page, then try again."
        "L’application n’a pas été retirée, car elle ne s’est pas arrêtée sur {node}. Forcez \
         l’arrêt sur la page de l’application, puis réessayez."
        "Die Anwendung wurde nicht entfernt, weil sie sich auf {node} nicht stoppen ließ. \
         Erzwingen Sie den Stopp auf der Seite der Anwendung und versuchen Sie es erneut."
        "La aplicación no se ha quitado porque no se ha detenido en {node}. Fuerce la parada en la \
         página de la aplicación y vuelva a intentarlo.";
    failed(node, error)
        "The removal is incomplete, because a step failed on {node}. No data was deleted, and you \
         can try again. Error: {error}"
        "Le retrait est incomplet, car une étape a échoué sur {node}. Aucune donnée n’a été \
         supprimée et vous pouvez réessayer. Erreur : {error}"
        "Das Entfernen ist unvollständig, weil ein Schritt auf {node} fehlgeschlagen ist. Es \
         wurden keine Daten gelöscht, und Sie können es erneut versuchen. Fehler: {error}"
        "La retirada está incompleta porque un paso ha fallado en {node}. No se han borrado datos \
         y puede volver a intentarlo. Error: {error}";
}
