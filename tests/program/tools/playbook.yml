- hosts: localhost
  gather_facts: false
  collections: [community.docker]
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  tasks:
    - docker_swarm: {state: present, advertise_addr: 192.0.2.1}
      register: cluster
    - docker_swarm:
        docker_host: "unix://{{ work }}/2/docker.sock"
        state: join
        advertise_addr: 192.0.2.2
        remote_addrs: ["192.0.2.1:2377"]
        join_token: "{{ cluster.swarm_facts.JoinTokens.Worker }}"
    - docker_swarm_info: {nodes: true, services: true, tasks: true}
      register: info
      until: info is failed or info.nodes | map(attribute='Status') | list == ['ready', 'ready']
      delay: 2
    - docker_node: {hostname: h2, labels: {disk: ssd}, availability: "{{ availability }}"}
      tags: node
    - docker_network: {name: front, driver: overlay, attachable: true}
    - docker_secret: {name: password, data: sesame}
    - docker_config: {name: page, data: hello}
    - docker_swarm_service:
        name: web
        image: localhost/web:1
        replicas: 2
        env: {MODE: live}
        labels: {team: shop}
        networks: [front]
        publish: [{published_port: 8080, target_port: 80}]
        secrets: [{secret_name: password}]
        configs: [{config_name: page, filename: /www/index.html}]
        mounts: [{type: tmpfs, target: /tmp}]
        limits: {memory: 64M, cpus: 0.5}
        restart_config: {condition: any, delay: 1s}
        update_config: {parallelism: 1, order: start-first}
    - docker_swarm_service: {name: plain, image: "localhost/web:1", publish: [{published_port: 8084, target_port: 80}]}
    - docker_stack:
        name: shop
        resolve_image: never
        compose:
          - services:
              db:
                image: localhost/web:1
                ports: ["8081:80"]
                deploy: {placement: {constraints: [node.labels.disk == ssd]}}
    - docker_compose_v2:
        project_name: blog
        definition:
          services:
            app: {image: "localhost/web:1", ports: ["8082:80"], volumes: ["data:/data"], restart: unless-stopped}
          volumes: {data: {}}
