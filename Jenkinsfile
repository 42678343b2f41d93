// Tests every commit. On the branch main, it also builds the packages and the image, publishes the image, and updates the cluster on Kubernetes.
// .github/workflows/pipeline.yaml does the same. The steps are scripts, so both stay alike.
//
// The agent needs root, Go, Node.js 26, make, buildah, skopeo, helm and kubectl. Jenkins needs two credentials: tidewire-registry, a user name and password for
// the registry, and tidewire-kubeconfig, a file for kubectl. The environment variable IMAGE names the image in that
// registry, such as registry.example.org/tidewire.
pipeline {
    agent any
    options {
        timeout(time: 3, unit: 'HOURS')
        disableConcurrentBuilds()
    }
    stages {
        stage('Test') {
            steps {
                sh '.ci/run'
                sh 'make test-system'
            }
        }
        stage('Package') {
            when { branch 'main' }
            steps {
                sh 'make release'
                archiveArtifacts artifacts: 'build/release/*', fingerprint: true
            }
        }
        stage('Image') {
            when { branch 'main' }
            steps {
                withCredentials([usernamePassword(credentialsId: 'tidewire-registry', usernameVariable: 'REGISTRY_USER', passwordVariable: 'REGISTRY_PASSWORD')]) {
                    sh 'deploy/pipeline/push.sh'
                }
            }
        }
        stage('Deploy') {
            when { branch 'main' }
            steps {
                withCredentials([file(credentialsId: 'tidewire-kubeconfig', variable: 'KUBECONFIG')]) {
                    sh 'deploy/pipeline/deploy.sh'
                }
            }
        }
    }
}
