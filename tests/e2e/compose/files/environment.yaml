services:
  list: {image: app, environment: [A=1, B=c=d, C=, 'D="quoted"', FROM_SHELL, TAG, UNSET]}
  mapping:
    image: app
    environment: {NUMBER: 5, FRACTION: 1.10, WHOLE: 2.0, FLAG: true, WORD: yes, FROM_SHELL: null, a.b: ""}
