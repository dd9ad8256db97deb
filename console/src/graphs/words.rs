//! The texts of the page with the graphs.

crate::words::words! {
    graphs_of(module)
        "Graphs of {module}" "Graphiques de {module}"
        "Diagramme von {module}" "Gráficos de {module}";
    back(module)
        "Back to {module}" "Retour à {module}" "Zurück zu {module}" "Volver a {module}";
    hour() "Last hour" "Dernière heure" "Letzte Stunde" "Última hora";
    day() "Last day" "Dernier jour" "Letzter Tag" "Último día";
    month() "Last month" "Dernier mois" "Letzter Monat" "Último mes";
    time() "Time" "Heure" "Zeit" "Hora";
    availability() "Availability" "Disponibilité" "Verfügbarkeit" "Disponibilidad";
    throughput()
        "Replication throughput" "Débit de réplication"
        "Replikationsdurchsatz" "Caudal de replicación";
    latency()
        "Added commit latency" "Latence ajoutée aux commits"
        "Zusätzliche Commit-Latenz" "Latencia añadida a los commits";
    resync()
        "Resync progress" "Progression de la resynchronisation"
        "Fortschritt der Resynchronisierung" "Progreso de la resincronización";
    space()
        "Free disk space" "Espace disque libre" "Freier Speicherplatz" "Espacio libre en disco";
    protected() "Protected" "Protégée" "Geschützt" "Protegida";
    unprotected() "Unprotected" "Non protégée" "Ungeschützt" "Sin protección";
    down() "Down" "Indisponible" "Nicht verfügbar" "Fuera de servicio";
    no_data() "Not measured" "Non mesuré" "Nicht gemessen" "Sin medir";
    free_on(node) "Free on {node}" "Libre sur {node}" "Frei auf {node}" "Libre en {node}";
    as_table()
        "Values as a table" "Valeurs sous forme de tableau"
        "Werte als Tabelle" "Valores en una tabla";
    no_samples()
        "Nothing was measured in this period." "Rien n’a été mesuré sur cette période."
        "In diesem Zeitraum wurde nichts gemessen." "No se ha medido nada en este periodo.";
    ran(percent, span)
        "The application ran for {percent} % of the measured time ({span})."
        "L’application a fonctionné pendant {percent} % du temps mesuré ({span})."
        "Die Anwendung lief während {percent} % der gemessenen Zeit ({span})."
        "La aplicación funcionó durante el {percent} % del tiempo medido ({span}).";
    was_down(span)
        "It was down for {span}." "Elle a été indisponible pendant {span}."
        "Sie war {span} lang nicht verfügbar." "Estuvo fuera de servicio durante {span}.";
    was_unprotected(span)
        "It ran unprotected for {span}." "Elle a fonctionné sans protection pendant {span}."
        "Sie lief {span} lang ungeschützt." "Funcionó sin protección durante {span}.";
    not_measured(span)
        "Its state is unknown for {span}, which the graph leaves empty."
        "Son état est inconnu pendant {span}, que le graphique laisse vides."
        "Für {span} ist ihr Zustand unbekannt; das Diagramm bleibt dort leer."
        "Su estado se desconoce durante {span}, que el gráfico deja en blanco.";
    sent(amount, mean, peak)
        "The primary sent {amount}, at {mean} on average. The highest point is {peak}."
        "Le primaire a envoyé {amount}, à {mean} en moyenne. Le point le plus haut est à {peak}."
        "Der Primärserver hat {amount} gesendet, im Mittel {mean}. Der Höchstwert ist {peak}."
        "El primario envió {amount}, a {mean} de media. El punto más alto es {peak}.";
    waited(mean, peak)
        "A commit waited {mean} for the secondary on average. The highest point is {peak}."
        "Un commit a attendu le secondaire {mean} en moyenne. Le point le plus haut est à {peak}."
        "Ein Commit wartete im Mittel {mean} auf den Sekundärserver. Der Höchstwert ist {peak}."
        "Un commit esperó al secundario {mean} de media. El punto más alto es {peak}.";
    no_commits()
        "No replicated commit was measured in this period."
        "Aucun commit répliqué n’a été mesuré sur cette période."
        "In diesem Zeitraum wurde kein replizierter Commit gemessen."
        "No se ha medido ningún commit replicado en este periodo.";
    last_resync()
        "Last resync:" "Dernière resynchronisation :"
        "Letzte Resynchronisierung:" "Última resincronización:";
    no_resync()
        "No resync was observed in this period."
        "Aucune resynchronisation n’a été observée sur cette période."
        "In diesem Zeitraum wurde keine Resynchronisierung beobachtet."
        "No se ha observado ninguna resincronización en este periodo.";
    free(node, last, least)
        "{node} last had {last} free (minimum: {least})."
        "{node} avait {last} libres à la dernière mesure (minimum : {least})."
        "Auf {node} waren zuletzt {last} frei (Minimum: {least})."
        "{node} tenía {last} libres en la última medición (mínimo: {least}).";
}
