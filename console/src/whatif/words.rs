//! The texts of the page that predicts the effect of faults.

use crate::words::words;

words! {
    what_if() "What if?" "Et si ?" "Was wäre, wenn?" "¿Y si…?";
    title(name) "What if: {name}" "Et si : {name}" "Was wäre, wenn: {name}" "Y si: {name}";
    explanation()
        "Havre simulates faults with this application’s settings. No real fault is injected, \
         and no script runs."
        "Havre simule des pannes avec les réglages de cette application. Aucune panne réelle \
         n’est provoquée et aucun script n’est exécuté."
        "Havre simuliert Fehler mit den Einstellungen dieser Anwendung. Es wird kein echter \
         Fehler ausgelöst und kein Skript ausgeführt."
        "Havre simula fallos con los ajustes de esta aplicación. No se provoca ningún fallo \
         real ni se ejecuta ningún script.";
    running()
        "The simulation is running." "La simulation est en cours."
        "Die Simulation läuft." "La simulación está en curso.";
    failed()
        "The simulation is not possible on this server."
        "La simulation n’est pas possible sur ce serveur."
        "Die Simulation ist auf diesem Server nicht möglich."
        "La simulación no es posible en este servidor.";
    single() "Single faults" "Pannes isolées" "Einzelne Fehler" "Fallos individuales";
    pairs()
        "Faults that are dangerous only together" "Pannes dangereuses seulement ensemble"
        "Fehler, die nur zusammen gefährlich sind" "Fallos peligrosos únicamente en conjunto";
    advice() "Advice" "Conseils" "Empfehlungen" "Consejos";
    fault() "Fault" "Panne" "Fehler" "Fallo";
    runs_on() "Runs on" "Fonctionne sur" "Läuft auf" "Se ejecuta en";
    outage() "Outage" "Interruption" "Ausfall" "Interrupción";
    lost() "Lost" "Perte" "Verlust" "Pérdida";
    person() "Person needed" "Intervention" "Eingriff nötig" "Intervención";
    no_server() "no server" "aucun serveur" "kein Server" "ningún servidor";
    until_repaired()
        "until repaired" "jusqu’à la réparation"
        "bis zur Reparatur" "hasta la reparación";
    no_outage() "none" "aucune" "keiner" "ninguna";
    nothing() "nothing" "rien" "nichts" "nada";
    writes()
        "acknowledged writes" "écritures confirmées"
        "bestätigte Schreibvorgänge" "escrituras confirmadas";
    split_brain()
        "split brain: one server’s writes"
        "split-brain : les écritures d’un serveur"
        "Split-Brain: die Schreibvorgänge eines Servers"
        "split-brain: las escrituras de un servidor";
    no() "no" "non" "nein" "no";
    for_protection()
        "to restore protection" "pour rétablir la protection"
        "um den Schutz wiederherzustellen" "para restablecer la protección";
    to_repair() "yes, to repair" "oui, pour réparer" "ja, zur Reparatur" "sí, para reparar";
    to_start()
        "yes, to repair and start" "oui, pour réparer et démarrer"
        "ja, zur Reparatur und zum Start" "sí, para reparar e iniciar";
    become_safe()
        "These faults become safe:" "Ces pannes deviennent sans danger :"
        "Diese Fehler werden ungefährlich:" "Estos fallos dejan de ser peligrosos:";
    become_shorter()
        "These outages get shorter:" "Ces interruptions raccourcissent :"
        "Diese Ausfälle werden kürzer:" "Estas interrupciones se acortan:";
}
