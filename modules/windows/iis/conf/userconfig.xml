<!DOCTYPE safe>
<!-- Internet Information Services on all nodes, behind a load balancer. -->
<safe>
  <macro name="SERVICES" value="W3SVC"/>
  <macro name="PORT" value="80"/>
  <!-- The page that the checker requests. -->
  <macro name="URL" value="http://localhost:%PORT%/"/>
  <service mode="farm" boot="auto" onstartfailure="stop" maxloop_retry="5s">
    <farm>
      <lan name="default"/>
    </farm>
    <check>
      <custom ident="services" when="both" exec="check_services.cmd" action="restart" interval="5"/>
      <custom ident="answer" when="both" exec="check_answer.ps1" action="restart" interval="10"/>
    </check>
    <user starttimeout="900">
      <var name="SERVICES" value="%SERVICES%"/>
      <var name="URL" value="%URL%"/>
    </user>
  </service>
</safe>
