<?xml version="1.0" encoding="UTF-8"?>
<!-- Some of Pulsar's dependencies declare other repositories. Everything is fetched from Maven Central instead. -->
<settings xmlns="http://maven.apache.org/SETTINGS/1.0.0">
  <mirrors>
    <mirror>
      <id>only-central</id>
      <mirrorOf>*,!central</mirrorOf>
      <url>https://repo.maven.apache.org/maven2</url>
    </mirror>
  </mirrors>
</settings>
