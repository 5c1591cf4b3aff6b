services:
  a:
    image: app
    secrets:
      - file
      - {source: variable, target: token, mode: 0400}
      - {source: stored, target: /etc/key, mode: 0o440, uid: "1"}
      - renamed
secrets:
  file: {file: ./local/conf/app.conf}
  variable: {environment: FROM_SHELL}
  stored: {external: true}
  renamed: {external: true, name: db/password}
