services:
  a:
    image: app
    configs:
      - file
      - {source: inline, target: /etc/inline, mode: 0555}
      - {source: variable, target: /etc/variable}
      - stored
configs:
  file: {file: local/conf/app.conf}
  inline: {content: "tag $TAG, $$literal\n"}
  variable: {environment: DERIVED}
  stored: {external: true}
