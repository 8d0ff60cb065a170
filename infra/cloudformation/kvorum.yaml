# The infrastructure of infra/terraform/aws/dev for those who prefer CloudFormation: a VPC over three
# zones, EKS with a managed machine in each, and a load balancer in front of Traefik. docs/operating/aws.md has the
# commands, and what is left to do after them.
AWSTemplateFormatVersion: "2010-09-09"
Description: kvorum on Amazon EKS

Parameters:
  Environment:
    Description: What the cluster is for; part of all names.
    Type: String
    Default: dev
    AllowedPattern: "[a-z][a-z0-9-]{0,15}"
  KubernetesVersion:
    Description: 1.30 is the oldest that runs the manifests.
    Type: String
    Default: "1.35"
  InstanceType:
    Description: The machines.
    Type: String
    Default: t3.large
  MachinesPerZone:
    Description: How many machines a zone has at most; Cluster Autoscaler decides how many there are.
    Type: Number
    Default: 1
    MinValue: 1
  ApiClients:
    Description: The network that may reach the API of Kubernetes from outside the VPC, such as 203.0.113.7/32.
    Type: String
    AllowedPattern: "[0-9.]+/[0-9]+"
  Clients:
    Description: The network that may reach kvorum through the public load balancer. The default is the VPC itself, which closes it.
    Type: String
    Default: 10.0.0.0/16
    AllowedPattern: "[0-9.]+/[0-9]+"

Resources:
  Vpc:
    Type: AWS::EC2::VPC
    Properties:
      CidrBlock: 10.0.0.0/16
      EnableDnsHostnames: true
      EnableDnsSupport: true
      Tags: [{ Key: Name, Value: !Sub "kvorum-${Environment}" }]
  InternetGateway:
    Type: AWS::EC2::InternetGateway
  Attachment:
    Type: AWS::EC2::VPCGatewayAttachment
    Properties:
      VpcId: !Ref Vpc
      InternetGatewayId: !Ref InternetGateway
  PublicA:
    Type: AWS::EC2::Subnet
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [0, !GetAZs ""]
      CidrBlock: 10.0.224.0/24
      Tags: [{ Key: kubernetes.io/role/elb, Value: "1" }]
  PrivateA:
    Type: AWS::EC2::Subnet
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [0, !GetAZs ""]
      CidrBlock: 10.0.0.0/19
      Tags: [{ Key: kubernetes.io/role/internal-elb, Value: "1" }]
  PublicB:
    Type: AWS::EC2::Subnet
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [1, !GetAZs ""]
      CidrBlock: 10.0.225.0/24
      Tags: [{ Key: kubernetes.io/role/elb, Value: "1" }]
  PrivateB:
    Type: AWS::EC2::Subnet
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [1, !GetAZs ""]
      CidrBlock: 10.0.32.0/19
      Tags: [{ Key: kubernetes.io/role/internal-elb, Value: "1" }]
  PublicC:
    Type: AWS::EC2::Subnet
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [2, !GetAZs ""]
      CidrBlock: 10.0.226.0/24
      Tags: [{ Key: kubernetes.io/role/elb, Value: "1" }]
  PrivateC:
    Type: AWS::EC2::Subnet
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [2, !GetAZs ""]
      CidrBlock: 10.0.64.0/19
      Tags: [{ Key: kubernetes.io/role/internal-elb, Value: "1" }]

  PublicRoutes:
    Type: AWS::EC2::RouteTable
    Properties:
      VpcId: !Ref Vpc
  PublicRoute:
    Type: AWS::EC2::Route
    DependsOn: Attachment
    Properties:
      RouteTableId: !Ref PublicRoutes
      DestinationCidrBlock: 0.0.0.0/0
      GatewayId: !Ref InternetGateway
  NatAddress:
    Type: AWS::EC2::EIP
    DependsOn: Attachment
    Properties:
      Domain: vpc
  NatGateway:
    Type: AWS::EC2::NatGateway
    Properties:
      AllocationId: !GetAtt NatAddress.AllocationId
      SubnetId: !Ref PublicA
  PrivateRoutes:
    Type: AWS::EC2::RouteTable
    Properties:
      VpcId: !Ref Vpc
  PrivateRoute:
    Type: AWS::EC2::Route
    Properties:
      RouteTableId: !Ref PrivateRoutes
      DestinationCidrBlock: 0.0.0.0/0
      NatGatewayId: !Ref NatGateway
  PublicARoutes:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Properties:
      SubnetId: !Ref PublicA
      RouteTableId: !Ref PublicRoutes
  PublicBRoutes:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Properties:
      SubnetId: !Ref PublicB
      RouteTableId: !Ref PublicRoutes
  PublicCRoutes:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Properties:
      SubnetId: !Ref PublicC
      RouteTableId: !Ref PublicRoutes
  PrivateARoutes:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Properties:
      SubnetId: !Ref PrivateA
      RouteTableId: !Ref PrivateRoutes
  PrivateBRoutes:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Properties:
      SubnetId: !Ref PrivateB
      RouteTableId: !Ref PrivateRoutes
  PrivateCRoutes:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Properties:
      SubnetId: !Ref PrivateC
      RouteTableId: !Ref PrivateRoutes

  # What reaches the machines, beside what EKS allows between them and its API.
  NodesGroup:
    Type: AWS::EC2::SecurityGroup
    Properties:
      GroupDescription: Ports of kvorum and Traefik
      VpcId: !Ref Vpc
      SecurityGroupIngress:
        - { Description: redis, IpProtocol: tcp, FromPort: 6379, ToPort: 6379, CidrIp: 10.0.0.0/16 }
        - { Description: grpc, IpProtocol: tcp, FromPort: 50051, ToPort: 50051, CidrIp: 10.0.0.0/16 }
        - Description: traefik-http
          IpProtocol: tcp
          FromPort: 30080
          ToPort: 30080
          SourceSecurityGroupId: !Ref BalancerGroup
        - Description: traefik-https
          IpProtocol: tcp
          FromPort: 30443
          ToPort: 30443
          SourceSecurityGroupId: !Ref BalancerGroup
  GossipTcp:
    Type: AWS::EC2::SecurityGroupIngress
    Properties:
      GroupId: !Ref NodesGroup
      SourceSecurityGroupId: !Ref NodesGroup
      Description: Between the nodes of kvorum
      IpProtocol: tcp
      FromPort: 8001
      ToPort: 8001
  GossipUdp:
    Type: AWS::EC2::SecurityGroupIngress
    Properties:
      GroupId: !Ref NodesGroup
      SourceSecurityGroupId: !Ref NodesGroup
      Description: Between the nodes of kvorum
      IpProtocol: udp
      FromPort: 8001
      ToPort: 8001
  Peers:
    Type: AWS::EC2::SecurityGroupIngress
    Properties:
      GroupId: !Ref NodesGroup
      SourceSecurityGroupId: !Ref NodesGroup
      Description: Between the nodes of kvorum
      IpProtocol: tcp
      FromPort: 51051
      ToPort: 51051
  BalancerGroup:
    Type: AWS::EC2::SecurityGroup
    Properties:
      GroupDescription: The load balancer in front of Traefik
      VpcId: !Ref Vpc
      SecurityGroupIngress:
        - { Description: http, IpProtocol: tcp, FromPort: 80, ToPort: 80, CidrIp: !Ref Clients }
        - { Description: https, IpProtocol: tcp, FromPort: 443, ToPort: 443, CidrIp: !Ref Clients }
      SecurityGroupEgress:
        - { Description: Traefik, IpProtocol: tcp, FromPort: 30080, ToPort: 30443, CidrIp: 10.0.0.0/16 }

  ClusterRole:
    Type: AWS::IAM::Role
    Properties:
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: { Service: eks.amazonaws.com }
            Action: sts:AssumeRole
      ManagedPolicyArns:
        - arn:aws:iam::aws:policy/AmazonEKSClusterPolicy
  NodeRole:
    Type: AWS::IAM::Role
    Properties:
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: { Service: ec2.amazonaws.com }
            Action: sts:AssumeRole
      ManagedPolicyArns:
        - arn:aws:iam::aws:policy/AmazonEKSWorkerNodePolicy
        - arn:aws:iam::aws:policy/AmazonEKS_CNI_Policy
        - arn:aws:iam::aws:policy/AmazonEC2ContainerRegistryReadOnly
  StorageRole:
    Type: AWS::IAM::Role
    Properties:
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: { Service: pods.eks.amazonaws.com }
            Action: [sts:AssumeRole, sts:TagSession]
      ManagedPolicyArns:
        - arn:aws:iam::aws:policy/service-role/AmazonEBSCSIDriverPolicy
  AutoscalerRole:
    Type: AWS::IAM::Role
    Properties:
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: { Service: pods.eks.amazonaws.com }
            Action: [sts:AssumeRole, sts:TagSession]
      Policies:
        - PolicyName: scale
          PolicyDocument:
            Version: "2012-10-17"
            Statement:
              - Effect: Allow
                Action:
                  - autoscaling:DescribeAutoScalingGroups
                  - autoscaling:DescribeAutoScalingInstances
                  - autoscaling:DescribeLaunchConfigurations
                  - autoscaling:DescribeScalingActivities
                  - autoscaling:DescribeTags
                  - ec2:DescribeImages
                  - ec2:DescribeInstanceTypes
                  - ec2:DescribeLaunchTemplateVersions
                  - ec2:GetInstanceTypesFromInstanceRequirements
                  - eks:DescribeNodegroup
                Resource: "*"
              - Effect: Allow
                Action:
                  - autoscaling:SetDesiredCapacity
                  - autoscaling:TerminateInstanceInAutoScalingGroup
                Resource: "*"
                Condition:
                  StringEquals:
                    aws:ResourceTag/k8s.io/cluster-autoscaler/enabled: "true"

  # Encrypts the Secrets of Kubernetes, where the keys of the nodes of kvorum are.
  SecretsKey:
    Type: AWS::KMS::Key
    Properties:
      Description: Secrets of Kubernetes
      EnableKeyRotation: true
      KeyPolicy:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: { AWS: !Sub "arn:aws:iam::${AWS::AccountId}:root" }
            Action: kms:*
            Resource: "*"
  Cluster:
    Type: AWS::EKS::Cluster
    Properties:
      Name: !Sub "kvorum-${Environment}"
      Version: !Ref KubernetesVersion
      RoleArn: !GetAtt ClusterRole.Arn
      AccessConfig:
        AuthenticationMode: API
        BootstrapClusterCreatorAdminPermissions: true
      EncryptionConfig:
        - Provider: { KeyArn: !GetAtt SecretsKey.Arn }
          Resources: [secrets]
      Logging:
        ClusterLogging:
          EnabledTypes: [{ Type: api }, { Type: audit }, { Type: authenticator }]
      ResourcesVpcConfig:
        SubnetIds: [!Ref PrivateA, !Ref PrivateB, !Ref PrivateC]
        EndpointPrivateAccess: true
        EndpointPublicAccess: true
        PublicAccessCidrs: [!Ref ApiClients]

  Machines:
    Type: AWS::EC2::LaunchTemplate
    Properties:
      LaunchTemplateData:
        SecurityGroupIds: [!GetAtt Cluster.ClusterSecurityGroupId, !Ref NodesGroup]
        BlockDeviceMappings:
          - DeviceName: /dev/xvda
            Ebs: { VolumeSize: 40, VolumeType: gp3, Encrypted: true }
        # Pods do not get at the role of their machine.
        MetadataOptions: { HttpEndpoint: enabled, HttpTokens: required, HttpPutResponseHopLimit: 1 }
        # A machine that is shut down waits for its pods.
        UserData:
          Fn::Base64: |
            MIME-Version: 1.0
            Content-Type: multipart/mixed; boundary="kvorum"

            --kvorum
            Content-Type: application/node.eks.aws

            apiVersion: node.eks.aws/v1alpha1
            kind: NodeConfig
            spec:
              kubelet:
                config:
                  shutdownGracePeriod: 75s
                  shutdownGracePeriodCriticalPods: 15s

            --kvorum--
  # A group for each zone: a volume stays in its zone, so Cluster Autoscaler must be able to ask for a
  # machine just there. A machine joins only if it can reach the EC2 API and the image registry through
  # the NAT gateway.
  MachinesA:
    Type: AWS::EKS::Nodegroup
    DependsOn: [PrivateARoutes, PrivateRoute, PublicARoutes, PublicRoute]
    Properties:
      ClusterName: !Ref Cluster
      Version: !Ref KubernetesVersion
      NodeRole: !GetAtt NodeRole.Arn
      Subnets: [!Ref PrivateA]
      AmiType: AL2023_x86_64_STANDARD
      InstanceTypes: [!Ref InstanceType]
      ScalingConfig: { MinSize: 1, DesiredSize: 1, MaxSize: !Ref MachinesPerZone }
      LaunchTemplate: { Id: !Ref Machines, Version: !GetAtt Machines.LatestVersionNumber }
  MachinesB:
    Type: AWS::EKS::Nodegroup
    DependsOn: [PrivateBRoutes, PrivateRoute, PublicARoutes, PublicRoute]
    Properties:
      ClusterName: !Ref Cluster
      Version: !Ref KubernetesVersion
      NodeRole: !GetAtt NodeRole.Arn
      Subnets: [!Ref PrivateB]
      AmiType: AL2023_x86_64_STANDARD
      InstanceTypes: [!Ref InstanceType]
      ScalingConfig: { MinSize: 1, DesiredSize: 1, MaxSize: !Ref MachinesPerZone }
      LaunchTemplate: { Id: !Ref Machines, Version: !GetAtt Machines.LatestVersionNumber }
  MachinesC:
    Type: AWS::EKS::Nodegroup
    DependsOn: [PrivateCRoutes, PrivateRoute, PublicARoutes, PublicRoute]
    Properties:
      ClusterName: !Ref Cluster
      Version: !Ref KubernetesVersion
      NodeRole: !GetAtt NodeRole.Arn
      Subnets: [!Ref PrivateC]
      AmiType: AL2023_x86_64_STANDARD
      InstanceTypes: [!Ref InstanceType]
      ScalingConfig: { MinSize: 1, DesiredSize: 1, MaxSize: !Ref MachinesPerZone }
      LaunchTemplate: { Id: !Ref Machines, Version: !GetAtt Machines.LatestVersionNumber }

  # An add-on stays DEGRADED until its pods are scheduled, and its creation times out. The machines join
  # with the unmanaged vpc-cni and kube-proxy of a new cluster.
  Network:
    Type: AWS::EKS::Addon
    DependsOn: [MachinesA, MachinesB, MachinesC]
    Properties:
      AddonName: vpc-cni
      ClusterName: !Ref Cluster
      ResolveConflicts: OVERWRITE
      # Without it the network policies of the manifests would be ignored.
      ConfigurationValues: '{"enableNetworkPolicy":"true"}'
  Proxy:
    Type: AWS::EKS::Addon
    DependsOn: [MachinesA, MachinesB, MachinesC]
    Properties:
      AddonName: kube-proxy
      ClusterName: !Ref Cluster
      ResolveConflicts: OVERWRITE
  Dns:
    Type: AWS::EKS::Addon
    DependsOn: [MachinesA, MachinesB, MachinesC]
    Properties:
      AddonName: coredns
      ClusterName: !Ref Cluster
      ResolveConflicts: OVERWRITE
  Identity:
    Type: AWS::EKS::Addon
    DependsOn: [MachinesA, MachinesB, MachinesC]
    Properties:
      AddonName: eks-pod-identity-agent
      ClusterName: !Ref Cluster
  Storage:
    Type: AWS::EKS::Addon
    DependsOn: [MachinesA, MachinesB, MachinesC, Identity]
    Properties:
      AddonName: aws-ebs-csi-driver
      ClusterName: !Ref Cluster
      PodIdentityAssociations:
        - { ServiceAccount: ebs-csi-controller-sa, RoleArn: !GetAtt StorageRole.Arn }
  # Every HorizontalPodAutoscaler needs its metrics.
  Metrics:
    Type: AWS::EKS::Addon
    DependsOn: [MachinesA, MachinesB, MachinesC]
    Properties:
      AddonName: metrics-server
      ClusterName: !Ref Cluster
  # Cluster Autoscaler itself is installed with Helm, into kube-system.
  Autoscaler:
    Type: AWS::EKS::PodIdentityAssociation
    Properties:
      ClusterName: !Ref Cluster
      Namespace: kube-system
      ServiceAccount: cluster-autoscaler
      RoleArn: !GetAtt AutoscalerRole.Arn

  # The way in from outside, in front of the NodePorts of Traefik.
  Balancer:
    Type: AWS::ElasticLoadBalancingV2::LoadBalancer
    DependsOn: Attachment
    Properties:
      Type: network
      Scheme: internet-facing
      Subnets: [!Ref PublicA, !Ref PublicB, !Ref PublicC]
      SecurityGroups: [!Ref BalancerGroup]
      LoadBalancerAttributes: [{ Key: load_balancing.cross_zone.enabled, Value: "true" }]
  HttpTargets:
    Type: AWS::ElasticLoadBalancingV2::TargetGroup
    Properties:
      VpcId: !Ref Vpc
      Port: 30080
      Protocol: TCP
      HealthCheckProtocol: TCP
  HttpListener:
    Type: AWS::ElasticLoadBalancingV2::Listener
    Properties:
      LoadBalancerArn: !Ref Balancer
      Port: 80
      Protocol: TCP
      DefaultActions: [{ Type: forward, TargetGroupArn: !Ref HttpTargets }]
  HttpsTargets:
    Type: AWS::ElasticLoadBalancingV2::TargetGroup
    Properties:
      VpcId: !Ref Vpc
      Port: 30443
      Protocol: TCP
      HealthCheckProtocol: TCP
  HttpsListener:
    Type: AWS::ElasticLoadBalancingV2::Listener
    Properties:
      LoadBalancerArn: !Ref Balancer
      Port: 443
      Protocol: TCP
      DefaultActions: [{ Type: forward, TargetGroupArn: !Ref HttpsTargets }]

Outputs:
  Name:
    Description: The name of the EKS cluster.
    Value: !Ref Cluster
  BalancerName:
    Description: Where the names of kvorum in the DNS point to.
    Value: !GetAtt Balancer.DNSName
  TargetGroups:
    Description: What the machines are to be added to; docs/operating/aws.md has the command.
    Value: !Sub "${HttpTargets} ${HttpsTargets}"
