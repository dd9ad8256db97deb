# Runs 80,000 seeds of the simulator in eight pods: see docs/user/fuzzing.md. Replace the image with
# one of your own that has havre-sim and a shell. The claim `havre-fuzz` must allow ReadWriteMany.
apiVersion: batch/v1
kind: Job
metadata:
  name: havre-fuzz
spec:
  completionMode: Indexed
  completions: 8
  parallelism: 8
  # A failing seed fails again, so do not retry its shard. The other shards continue.
  backoffLimitPerIndex: 0
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: fuzz
          image: havre-sim
          command: [sh, -c]
          # Kubernetes counts from 0, and shards count from 1.
          args:
            - >-
              shard=`expr "$JOB_COMPLETION_INDEX" + 1`;
              exec havre-sim fuzz --seeds 80000 --shard "$shard/8" --keep-going
              --summary "/results/$shard.json" --html /results
          resources:
            requests: { cpu: "1", memory: 256Mi }
          volumeMounts:
            - { name: results, mountPath: /results }
      volumes:
        - name: results
          persistentVolumeClaim: { claimName: havre-fuzz }
