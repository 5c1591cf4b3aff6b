services:
  always: {image: app}
  active: {image: app, profiles: [other, debug]}
  inactive: {build: ., profiles: [other]}
