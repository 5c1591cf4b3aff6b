# The layout of `nvidia-ctk cdi generate`. HOST stands for the directory of the test's driver.
---
cdiVersion: 0.5.0
kind: nvidia.com/gpu
devices:
    - name: all
      containerEdits:
        deviceNodes:
            - path: /dev/nvidia0
              hostPath: HOST/gpu0
            - path: /dev/nvidia1
              hostPath: HOST/gpu1
    - name: "0"
      containerEdits:
        deviceNodes:
            - path: /dev/nvidia0
              hostPath: HOST/gpu0
              fileMode: 438
              permissions: rwm
            - path: /dev/dri/card1
              hostPath: HOST/card
        hooks:
            - hookName: createContainer
              path: /usr/bin/nvidia-cdi-hook
              args:
                - nvidia-cdi-hook
                - create-symlinks
                - --link
                - ../card1::/dev/dri/by-path/pci-0000:01:00.0-card
containerEdits:
    env:
        - NVIDIA_CTK_LIBCUDA_DIR=/opt/driver
    hooks:
        - hookName: createContainer
          path: /usr/bin/nvidia-cdi-hook
          args:
            - nvidia-cdi-hook
            - update-ldcache
            - --folder
            - /opt/driver
          env:
            - NVIDIA_CTK_DEBUG=false
    mounts:
        - hostPath: HOST/libcuda.so.550.1
          containerPath: /opt/driver/libcuda.so.550.1
          options:
            - ro
            - nosuid
            - nodev
            - rbind
            - rprivate
