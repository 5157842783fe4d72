# Ansible's modules for Consul. The test sets the variables agent and public_key.
- hosts: localhost
  gather_facts: false
  vars:
    ansible_pipelining: true
    connection_arguments: &agent
      host: "{{ agent.host }}"
      port: "{{ agent.port }}"
      token: "{{ agent.token }}"
    # A module compares with what the node shows, so a repeated step proves that the one before took effect.
    life_of_an_object: &life
      loop:
        - { state: present, version: 1, changes: true }
        - { state: present, version: 2, changes: true }
        - { state: present, version: 2, changes: false }
        - { state: absent, version: 2, changes: true }
        - { state: absent, version: 2, changes: false }
      register: result
      failed_when: result is failed or result.changed != item.changes
  tasks:
    - name: consul_agent_service creates, changes and removes a service
      community.general.consul_agent_service:
        <<: *agent
        state: "{{ item.state }}"
        name: web
        id: web-1
        service_port: "808{{ item.version }}"
        tags: [shop]
        meta: { zone: a }
      <<: *life

    - name: consul_kv creates, changes and removes a key
      community.general.consul_kv:
        <<: *agent
        state: "{{ item.state }}"
        key: app/limit
        value: "v{{ item.version }}"
      <<: *life

    - name: consul_policy creates, changes and removes a policy
      community.general.consul_policy:
        <<: *agent
        state: "{{ item.state }}"
        name: shop
        rules: 'key_prefix "v{{ item.version }}/" { policy = "read" }'
      <<: *life

    - name: consul_role creates, changes and removes a role
      community.general.consul_role:
        <<: *agent
        state: "{{ item.state }}"
        name: deploy
        # No policies: this module compares their names with links that also have ids, and so always sees a change.
        service_identities: [{ service_name: "web{{ item.version }}" }]
      <<: *life

    - name: consul_token creates, changes and removes a token
      community.general.consul_token:
        <<: *agent
        state: "{{ item.state }}"
        accessor_id: 3c1e0f5a-7b52-4d0c-9a41-6e2f8d7c5b10
        secret_id: 8f4b2a6d-1c93-4e75-b0d8-2a7c9e5f3d41
        description: "version {{ item.version }}"
        policies: [{ name: global-management }]
      <<: *life

    - name: consul_auth_method creates, changes and removes an auth method
      community.general.consul_auth_method:
        <<: *agent
        state: "{{ item.state }}"
        name: ci
        type: jwt
        max_token_ttl: "{{ item.version }}m30s"
        config: { JWTValidationPubKeys: ["{{ public_key }}"] }
      <<: *life

    - name: consul_auth_method creates the method of the next rule
      community.general.consul_auth_method:
        <<: *agent
        name: ci
        type: jwt
        config: { JWTValidationPubKeys: ["{{ public_key }}"] }

    - name: consul_binding_rule creates, changes and removes a binding rule
      community.general.consul_binding_rule:
        <<: *agent
        state: "{{ item.state }}"
        name: deploys
        auth_method: ci
        bind_type: service
        bind_name: "web{{ item.version }}"
      <<: *life

    - name: consul registers a service with a check
      community.general.consul:
        <<: *agent
        service_name: mail
        service_port: 25
        ttl: 1h

    - name: consul_agent_check adds a check
      community.general.consul_agent_check:
        <<: *agent
        id: queue
        name: queue
        service_id: mail
        ttl: 1h

    - name: consul_agent_check removes it
      community.general.consul_agent_check:
        <<: *agent
        id: queue
        state: absent
      register: result
      failed_when: result is failed or not result.changed

    # The module consul would not find it: its library lists services without the token.
    - name: consul_agent_service removes that service
      community.general.consul_agent_service:
        <<: *agent
        id: mail
        state: absent
      register: result
      failed_when: result is failed or not result.changed

    - name: consul_session creates a session
      community.general.consul_session:
        <<: *agent
        name: backup
        ttl: 600
      register: session

    - name: consul_kv acquires and releases a lock
      community.general.consul_kv:
        <<: *agent
        key: lock
        value: "{{ item }}"
        session: "{{ session.session_id }}"
        state: "{{ item }}"
      loop: [acquire, release]
      register: result
      failed_when: result is failed or not result.changed

    - name: consul_session removes the session
      community.general.consul_session:
        <<: *agent
        id: "{{ session.session_id }}"
        state: absent

    - name: consul_session lists no session afterwards
      community.general.consul_session:
        <<: *agent
        state: list
      register: result
      failed_when: result is failed or result.sessions | length > 0
