# What others need to verify the tokens of service accounts.
- do: GET /.well-known/openid-configuration
  status: 200
  expect:
    issuer: https://kubernetes.default.svc.cluster.local
    jwks_uri: https://kubernetes.default.svc.cluster.local/openid/v1/jwks
    response_types_supported: [id_token]
    subject_types_supported: [public]
    id_token_signing_alg_values_supported: [<any>]
  save: {algorithm: /id_token_signing_alg_values_supported/0}
- why: the key, without its private part
  do: GET /openid/v1/jwks
  on: 0
  status: 200
  expect: {keys: [{use: sig, alg: '{algorithm}', kty: <any>, kid: <any>, d: <absent>}]}
  save: {key: /keys/0/kid}
- why: the same on another master, and service accounts may read it
  do: GET /openid/v1/jwks
  on: 1
  headers: {impersonate-user: 'system:serviceaccount:{ns}:default'}
  status: 200
  expect: {keys: [{kid: '{key}'}]}
- why: other users may not
  do: GET /openid/v1/jwks
  as: test-token-of-nobody
  status: 403
  expect: {message: 'forbidden: User "nobody" cannot get path "/openid/v1/jwks"'}
