# What is worth waking somebody for, and what is worth a look.
groups:
  - name: hustings
    rules:
      - alert: HustingsNoLeader
        # A node that has not joined yet has no cluster to be without a leader.
        expr: sum by (cluster) (hustings_is_leader * on (instance) group_left (cluster) hustings_node_info{cluster!=""}) == 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: Nobody leads cluster {{ $labels.cluster }}
          description: No node holds its quorum's lease. Tasks are neither accepted nor assigned; those that run go on.
      - alert: HustingsAllDown
        # Nodes that are gone tell nothing, not even that nobody leads.
        expr: max by (job) (up{job="hustings"}) == 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: No node answers
      - alert: HustingsQuorumAtRisk
        expr: (hustings_voters_reachable <= floor(hustings_voters / 2) + 1) and hustings_voters > 2 and hustings_is_leader == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: One more voter lost, and {{ $labels.instance }} leads no more
      - alert: HustingsNodeDown
        expr: up{job="hustings"} == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} does not answer
      - alert: HustingsLeaderChangesOften
        expr: max(increase(hustings_leader_changes_total[1h])) > 6
        labels: {severity: ticket}
        annotations:
          summary: The leader changed {{ $value | humanize }} times in an hour
      - alert: HustingsTasksWaitLong
        expr: max(hustings_queue_oldest_age_seconds) > 300
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: A task waits for a node since {{ $value | humanizeDuration }}
          description: "`hustings why ID` says what it waits for."
      - alert: HustingsTasksLost
        # increase() sees nothing of a series that begins: the second half does.
        expr: >-
          sum by (task) (increase(hustings_tasks_completed_total{outcome="lost"}[10m])) > 0
          or sum by (task) (hustings_tasks_completed_total{outcome="lost"}
          unless hustings_tasks_completed_total{outcome="lost"} offset 10m) > 0
        labels: {severity: ticket}
        annotations:
          summary: Tasks of {{ $labels.task }} went past their crash budget and are quarantined
      - alert: HustingsProblemAhead
        # A node and its leader both report the node's problems.
        expr: max by (job, kind, subject, member) (hustings_problem{level="warning"}) == 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Will soon end or reach its limit: {{ $labels.kind }} {{ $labels.subject }} {{ $labels.member }}"
          description: "`hustings status` says when, and what to do."
      - alert: HustingsWorkStopped
        expr: max by (job, kind, subject, member) (hustings_problem{level="critical"}) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Has ended, stopped or reached its limit: {{ $labels.kind }} {{ $labels.subject }} {{ $labels.member }}"
          description: "`hustings status` says what to do."
