<!DOCTYPE safe>
<!-- Any Windows services on all nodes, behind a load balancer. -->
<safe>
  <!-- Comma-separated service names, in start order. -->
  <macro name="SERVICES" value="SERVICES_TO_BE_DEFINED"/>
  <service mode="farm" boot="auto" onstartfailure="stop" maxloop_retry="5s">
    <farm>
      <lan name="default"/>
    </farm>
    <check>
      <custom ident="services" when="both" exec="check_services.cmd" action="restart" interval="5"/>
    </check>
    <user starttimeout="900">
      <var name="SERVICES" value="%SERVICES%"/>
    </user>
  </service>
</safe>
