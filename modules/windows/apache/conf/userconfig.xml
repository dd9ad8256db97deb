<!DOCTYPE safe>
<!-- Apache on all nodes, behind a load balancer. -->
<safe>
  <macro name="SERVICES" value="Apache2.4"/>
  <macro name="PORT" value="80"/>
  <service mode="farm" boot="auto" onstartfailure="stop">
    <farm>
      <lan name="default"/>
    </farm>
    <check>
      <custom ident="services" when="both" exec="check_services.cmd" action="restart" interval="5"/>
      <custom ident="answer" when="both" exec="check_answer.ps1" action="restart" interval="10"/>
    </check>
    <user>
      <var name="SERVICES" value="%SERVICES%"/>
      <var name="PORT" value="%PORT%"/>
    </user>
  </service>
</safe>
