# Example commands for Keycloak 26 and the realm `main` (docs/operate/identity.md).
# Replace the addresses, the tenant `acme` and the user `ann`. Then source this file, and call create_scope,
# create_console_client, and any of the other functions that you need.
# shellcheck shell=sh

SCOPES='defaultClientScopes=["basic", "roles", "profile", "mnemolog"]'

# Log in, and create a client scope that adds the audience and tenant claims, which Keycloak's tokens lack.
create_scope() {
    kcadm.sh config credentials --server https://id.example.org --realm master --user admin
    kcadm.sh create client-scopes -r main -f - <<'END'
    {"name": "mnemolog", "protocol": "openid-connect", "protocolMappers": [
      {"name": "audience", "protocol": "openid-connect",
       "protocolMapper": "oidc-audience-mapper",
       "config": {"included.custom.audience": "mnemolog", "access.token.claim": "true"}},
      {"name": "tenant", "protocol": "openid-connect",
       "protocolMapper": "oidc-hardcoded-claim-mapper",
       "config": {"claim.name": "tenant", "claim.value": "acme", "jsonType.label": "String",
                  "access.token.claim": "true"}}]}
END
}

# Create two roles and the console's client, and give Ann both roles.
create_console_client() {
    kcadm.sh create roles -r main -s name=mnemolog.program
    kcadm.sh create roles -r main -s name=mnemolog.auditor
    ID=$(kcadm.sh create clients -r main -i -s clientId=mnemolog-console -s "$SCOPES" \
      -s 'redirectUris=["https://memory.example.org/console"]')
    kcadm.sh get "clients/$ID/client-secret" -r main \
      --fields value --format csv --noquotes > /run/secrets/oidc
    kcadm.sh add-roles -r main --uusername ann \
      --rolename mnemolog.program --rolename mnemolog.auditor
}

# Create a service account. Without the role, it could only see the memories of the user service-account-support-bot.
create_program_client() {
    ID=$(kcadm.sh create clients -r main -i -s clientId=support-bot -s "$SCOPES" \
      -s serviceAccountsEnabled=true -s standardFlowEnabled=false)
    kcadm.sh add-roles -r main --uusername service-account-support-bot \
      --rolename mnemolog.program
    SECRET=$(kcadm.sh get "clients/$ID/client-secret" -r main \
      --fields value --format csv --noquotes)
    # Send the returned access_token in the header `Authorization: Bearer …`.
    curl https://id.example.org/realms/main/protocol/openid-connect/token \
      -d grant_type=client_credentials -d client_id=support-bot -d "client_secret=$SECRET"
}

# Register one public client for all MCP programs on users' own machines.
create_mcp_client() {
    kcadm.sh create clients -r main -s clientId=mnemolog-mcp -s publicClient=true \
      -s 'attributes={"pkce.code.challenge.method": "S256"}' \
      -s 'defaultClientScopes=["basic", "roles", "profile", "mnemolog"]' \
      -s 'optionalClientScopes=["offline_access"]' \
      -s 'redirectUris=["http://127.0.0.1/*", "http://localhost/*"]'
}

# Alternatively, let MCP programs register themselves. Anyone who can reach Keycloak can then register a client, up to
# Keycloak's limit of 200. These clients' tokens have no roles, and Keycloak asks users for consent.
allow_dynamic_registration() {
    policy() {
      kcadm.sh get components -r main -q "name=$1" \
        --fields id,subType --format csv --noquotes | sed -n 's/,anonymous$//p'
    }
    kcadm.sh update "components/$(policy 'Trusted Hosts')" -r main -s 'config={
      "trusted-hosts": ["127.0.0.1", "localhost"], "client-uris-must-match": ["true"],
      "host-sending-registration-request-must-match": ["false"]}'
    kcadm.sh update "components/$(policy 'Allowed Client Scopes')" -r main \
      -s 'config={"allow-default-scopes": ["true"], "allowed-client-scopes": ["openid"]}'
    # Let new clients ask for the scope mnemolog.
    ID=$(kcadm.sh get client-scopes -r main --fields id,name --format csv --noquotes |
      sed -n 's/,mnemolog$//p')
    kcadm.sh update "realms/main/default-optional-client-scopes/$ID" -n -b '{}'
}
